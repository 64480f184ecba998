// Runs the search of a built documentation site without a browser, for tools/check_search.py.
//
//     node tools/search_site.js SITE_DIRECTORY QUERY...
//
// Prints a JSON object that has, for each query, the locations of the results in the order in which the site shows them.
// The code that searches is the site's own web worker. This script only sends the messages that the search box would send.
const fs = require("node:fs");
const path = require("node:path");
const vm = require("node:vm");

// The values of SearchMessageType in mkdocs-material.
const SETUP = 0;
const QUERY = 2;

function startWorker(site) {
  const directory = path.join(site, "assets/javascripts/workers");
  const file = fs.readdirSync(directory).find((name) => /^search\..*\.js$/.test(name));
  let listener;
  let response;
  globalThis.self = globalThis;
  globalThis.addEventListener = (type, callback) => (listener = callback);
  globalThis.postMessage = (message) => (response = message);
  vm.runInThisContext(fs.readFileSync(path.join(directory, file), "utf8"));
  return async (type, data) => {
    await listener({ data: { type, data } });
    return response.data;
  };
}

async function main(site, ...queries) {
  const send = startWorker(site);
  const index = JSON.parse(fs.readFileSync(path.join(site, "search/search_index.json"), "utf8"));
  await send(SETUP, { ...index, options: { suggest: false } });
  const locations = {};
  for (const query of queries) {
    // Each item has the matching sections of one page, with the best section first.
    const { items } = await send(QUERY, query);
    locations[query] = items.map((sections) => sections[0].location);
  }
  console.log(JSON.stringify(locations));
}

main(...process.argv.slice(2));
