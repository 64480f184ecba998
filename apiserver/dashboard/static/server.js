// Questions to the server of this page (apiserver/dashboard/server.py). Its address is a secret that the page's own URL has.

async function send(path, options) {
  const response = await fetch(path, options)
  if (response.ok) return response
  const { message = response.statusText } = await response.json().catch(() => ({}))
  throw Object.assign(new Error(message), { status: response.status })
}

// Returns the decoded answer. Throws an Error with the server's message and `status`. body: makes it a POST.
export async function ask(path, body) {
  const options = body && { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) }
  return (await send(path, options)).json()
}

// Calls onLine with each line of an answer that may go on for hours, until `signal` ends it. Throws the same errors.
export async function readLines(path, onLine, signal) {
  const { body } = await send(path, { signal })
  let rest = ''
  for await (const text of body.pipeThrough(new TextDecoderStream())) {
    const lines = (rest + text).split('\n')
    rest = lines.pop()
    lines.forEach(onLine)
  }
}
