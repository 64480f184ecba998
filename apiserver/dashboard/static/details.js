// The detail view of one object or component: its description, history and actions.

import { request, readLines } from './server.js'
import { Component, html } from './lib/html.js'

const MAX_LOG_CHARS = 200_000 // older output is dropped, because each new line draws the whole log again

const Cell = ({ cell }) => html`<td>${cell.key ? html`<button data-key=${cell.key}>${cell.text}</button>` : cell}</td>`
const Rows = ({ rows }) => (rows.length ? html`<table><tbody>${rows.map((row) => html`<tr>${row.map((cell) => html`<${Cell} cell=${cell} />`)}</tr>`)}</tbody></table>` : html`<p>There are none.</p>`)

// Renders the details of the object or component with the key `id`. They are reloaded when its view model, `object`, changes.
// `onOpen` handles a click on another object.
export class Details extends Component {
  state = { facts: [], sections: {}, actions: [], section: 'Events', log: '', message: '' }

  componentDidMount() {
    this.dialog.showModal()
    this.load()
  }

  componentDidUpdate({ object }) {
    if (object !== this.props.object) this.load()
  }

  componentWillUnmount() {
    this.reading?.abort()
  }

  async load() {
    try {
      this.setState(await request(`details?key=${encodeURIComponent(this.props.id)}`))
    } catch ({ message }) {
      this.setState({ message })
    }
  }

  async act({ label, command }) {
    try {
      await request('act', { key: this.props.id, label })
      this.setState({ message: `Done: ${command}` })
      this.load()
    } catch ({ message }) {
      this.setState({ message })
    }
  }

  async open(section) {
    this.reading?.abort()
    this.setState({ section, log: '' })
    if (section !== 'Log') return
    this.reading = new AbortController()
    try {
      const add = (line) => this.setState(({ log }) => ({ log: `${log}${line}\n`.slice(-MAX_LOG_CHARS) }))
      await readLines(`log?key=${encodeURIComponent(this.props.id)}`, add, this.reading.signal)
    } catch (error) {
      if (error.name !== 'AbortError') this.setState({ message: error.message })
    }
  }

  render({ id, onOpen, onClose }, { title, text, facts, sections, hasLog, actions, section, log, message }) {
    const names = [...Object.keys(sections), ...(hasLog ? ['Log'] : [])]
    const body = section === 'Log' ? log || 'The container has written nothing.' : sections[section] || []
    return html`<dialog ref=${(dialog) => (this.dialog = dialog)} onClick=${onOpen} onClose=${onClose} aria-labelledby="details-title">
      <form method="dialog"><h2 id="details-title">${title || id}</h2><button aria-label="Close">✕</button></form>
      ${text && html`<p class="about">${text}</p>`}
      ${facts.length > 0 && html`<dl>${facts.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>`}
      ${actions.length > 0 && html`<ul class="actions">${actions.map((action) => html`<li>
        <button class=${action.isLast ? 'danger' : ''} onClick=${() => this.act(action)}>${action.label}</button><code>${action.command}</code></li>`)}</ul>`}
      <p role="status">${message}</p>
      ${names.length > 0 && html`<div class="sections" role="group" aria-label="sections">${names.map((name) =>
        html`<button aria-pressed=${String(name === section)} onClick=${() => this.open(name)}>${name}</button>`)}</div>
      <div class="body">${typeof body === 'string' ? html`<pre tabindex="0">${body}</pre>` : html`<${Rows} rows=${body} />`}</div>`}
    </dialog>`
  }
}
