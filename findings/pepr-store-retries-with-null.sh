#!/bin/sh
# After one failed write of its store, Pepr retries with `null` in the place of each pending operation. The values are lost,
# and the retry is no valid JSON Patch. kube-apiserver 1.34.3 rejects it with status 422, upon which Pepr drops all that is pending.
#
# Guess: the retry has the same operations as the write that has failed.
# Seen with Pepr 1.1.0: the first patch has the operation `add`, and the second has null.
set -eu
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"

cat > store.ts <<'TYPESCRIPT'
import fs from 'node:fs'
import http from 'node:http'
import {fillStoreCache, sendUpdatesAndFlushCache} from './node_modules/pepr/src/lib/controller/storeCache'

const statuses = [500, 200]
const server = http.createServer(async (request, response) => {
  let body = ''
  for await (const chunk of request) body += chunk
  fs.appendFileSync('seen', JSON.stringify(JSON.parse(body)[0]) + '\n')
  response.writeHead(statuses.shift(), {'Content-Type': 'application/json'}).end('{}')
})

server.listen(0, '127.0.0.1', async () => {
  const cluster = {server: `http://127.0.0.1:${server.address().port}`, 'insecure-skip-tls-verify': true}
  const kubeconfig = {
    'current-context': 'stub',
    clusters: [{name: 'stub', cluster}],
    contexts: [{name: 'stub', context: {cluster: 'stub', user: 'stub'}}],
    users: [{name: 'stub', user: {}}],
  }
  fs.writeFileSync('kubeconfig', JSON.stringify(kubeconfig))

  const pending = fillStoreCache({}, 'shop', 'add', {key: ['color'], value: 'blue'})
  await sendUpdatesAndFlushCache(pending, 'pepr-system', 'store')
  await sendUpdatesAndFlushCache(pending, 'pepr-system', 'store')
  process.exit()
})
TYPESCRIPT
npm install --silent --no-fund --no-audit --legacy-peer-deps pepr@1.1.0 esbuild@0.25.10
npx esbuild store.ts --bundle --platform=node --packages=external --outfile=store.cjs --log-level=error
KUBECONFIG=$PWD/kubeconfig node store.cjs >/dev/null
cat seen
[ "$(cat seen)" = '{"op":"add","path":"/data/shop-color","value":"blue"}
null' ]
