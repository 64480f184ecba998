// Starts a Kubernetes cluster for tests in JavaScript. Needs Node.js 20 and the command `apiserver` (docs/testing.md installs it).
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';

/** flags: for `apiserver up`, such as '--nodes', '2'. The cluster stops with this process, even if it is killed. */
export async function startCluster(...flags) {
  const command = ['up', '--json', '--test-api', '--exit-with-stdin', ...flags];
  const server = spawn('apiserver', command, { stdio: ['pipe', 'pipe', 'inherit'] });
  const { value: line } = await createInterface({ input: server.stdout })[Symbol.asyncIterator]().next();
  if (line === undefined) throw new Error('apiserver did not start; its error message is above');
  const { url, test_url, kubeconfig } = JSON.parse(line);
  return {
    kubeconfig, // the path of a file for Kubernetes clients
    get: (path) => send('GET', url + path),
    create: (path, object) => send('POST', url + path, object),
    // Calls the test API, for example test('advance', { minutes: 6 })
    test: (method, args = {}) => send('POST', `${test_url}/${method}`, args),
    async stop() {
      server.stdin.end();
      await once(server, 'exit');
    },
  };
}

async function send(method, url, body) {
  const headers = { 'Content-Type': 'application/json' };
  const response = await fetch(url, { method, headers, body: JSON.stringify(body) });
  const result = await response.json();
  if (!response.ok) throw new Error(result.error ?? result.message);
  return result;
}
