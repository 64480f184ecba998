// Starts a Kubernetes cluster for tests in JavaScript. Needs Node.js 26 and the command `apiserver` (docs/testing.md installs it).
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { request as httpRequest } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { createInterface } from 'node:readline';
import { json } from 'node:stream/consumers';

/** flags: for `apiserver up`, such as '--nodes', '2'. The cluster stops with this process, even if it is killed. */
export async function startCluster(...flags) {
  const command = ['up', '--json', '--test-api', '--exit-with-stdin', ...flags];
  const server = spawn('apiserver', command, { stdio: ['pipe', 'pipe', 'inherit'] });
  const { value: line } = await createInterface({ input: server.stdout })[Symbol.asyncIterator]().next();
  if (line === undefined) throw new Error('apiserver did not start; its error message is above');
  const { url, test_url, kubeconfig } = JSON.parse(line);
  const tls = readCertificates(kubeconfig);
  return {
    kubeconfig, // the path of a file for Kubernetes clients
    get: (path) => send('GET', url + path, undefined, tls),
    create: (path, object) => send('POST', url + path, object, tls),
    // Calls the test API, for example test('advance', { minutes: 6 })
    test: (method, args = {}) => send('POST', `${test_url}/${method}`, args),
    async stop() {
      server.stdin.end();
      await once(server, 'exit');
    },
  };
}

/** Returns the TLS options for the API server. A Kubernetes client, such as @kubernetes/client-node, reads them by itself. */
function readCertificates(kubeconfig) {
  const yaml = readFileSync(kubeconfig, 'utf8');
  const read = (key) => Buffer.from(yaml.match(`${key}: (.+)`)?.[1] ?? '', 'base64');
  return { ca: read('certificate-authority-data'), cert: read('client-certificate-data'), key: read('client-key-data') };
}

async function send(method, url, body, tls = {}) {
  const request = url.startsWith('https:') ? httpsRequest : httpRequest;
  const headers = { 'Content-Type': 'application/json' };
  const [response] = await once(request(url, { method, headers, ...tls }).end(JSON.stringify(body)), 'response');
  const result = await json(response);
  if (response.statusCode >= 400) throw new Error(result.error ?? result.message);
  return result;
}
