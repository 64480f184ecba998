// Requests to the dashboard's backend (apiserver/dashboard/server.py). Paths are relative to the capability URL.

async function send(path, options) {
  const response = await fetch(path, options)
  if (response.ok) return response
  const { message = response.statusText } = await response.json().catch(() => ({}))
  throw Object.assign(new Error(message), { status: response.status })
}

// Returns the decoded response. Throws an Error with the server's message and `status`. With a `body`, it sends a POST.
export async function request(path, body) {
  const options = body && { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) }
  return (await send(path, options)).json()
}

// Calls onLine with each line of a long-running response, until `signal` aborts it. Throws the same errors.
export async function readLines(path, onLine, signal) {
  const { body } = await send(path, { signal })
  let rest = ''
  for await (const text of body.pipeThrough(new TextDecoderStream())) {
    const lines = (rest + text).split('\n')
    rest = lines.pop()
    lines.forEach(onLine)
  }
}
