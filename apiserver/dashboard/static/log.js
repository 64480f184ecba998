// The log of a pod, with a choice of its containers.

import { Component, createRef, html } from './lib/html.js'
import { readLines } from './server.js'

// Older output is dropped, because each new line draws the whole log again. The server starts with one line more
// (LOG_LINES in apiserver/dashboard/handlers.py), which shows that the log is longer.
const MAX_LINES = 500
const MAX_CHARS = 200_000

// Follows one container. A log that has ended is read again if `version` changes: the container may have started.
class ContainerLog extends Component {
  text = createRef()
  isAtEnd = true // new lines scroll the log, unless the user has scrolled up

  componentDidMount() {
    this.follow()
  }

  componentDidUpdate() {
    if (!this.isReading && this.version !== this.props.version) this.follow()
    if (this.isAtEnd) this.text.current?.scrollTo(0, this.text.current.scrollHeight)
  }

  componentWillUnmount() {
    this.reading.abort()
  }

  onScroll = ({ target }) => {
    this.isAtEnd = target.scrollHeight - target.scrollTop - target.clientHeight < 2
  }

  async follow() {
    const { id, container, isPrevious, version } = this.props
    Object.assign(this, { version, isReading: true, isAtEnd: true, reading: new AbortController() })
    this.setState({ lines: [], isCut: false, ending: '' })
    const add = (line) =>
      this.setState(({ lines, isCut }) => ({
        lines: [...lines, line.slice(-MAX_CHARS)].slice(-MAX_LINES),
        isCut: isCut || lines.length === MAX_LINES,
      }))
    const query = new URLSearchParams({ key: id, container, ...(isPrevious && { previous: 'true' }) })
    let ending = 'The log ends here.'
    try {
      await readLines(`log?${query}`, add, this.reading.signal)
    } catch ({ message }) {
      ending = message
    }
    this.isReading = false
    this.setState({ ending })
  }

  render(_, { lines = [], isCut, ending }) {
    const text = lines.join('\n')
    const cut = html`<p class="note">The log is cut: this is its end. <code>kubectl logs</code> shows all of it.</p>`
    const log = html`<pre class="log" tabindex="0" ref=${this.text}
      onScroll=${this.onScroll}>${text.slice(-MAX_CHARS)}</pre>`
    return html`${(isCut || text.length >= MAX_CHARS) && cut}${lines.length > 0 && log}
      <p class="note">${ending || 'Waiting for output…'}</p>`
  }
}

// If the pod has a `crash`, the log starts with the run that crashed.
export class Log extends Component {
  state = { container: this.props.crash?.container ?? this.props.containers[0], choice: null }

  render({ id, containers, crash, version }, { container, choice }) {
    const isPrevious = choice ?? (crash?.container === container && crash.isPrevious)
    return html`<p class="sections">
        <label>Container${' '}
          <select value=${container}
            onChange=${({ target }) => this.setState({ container: target.value, choice: null })}>
            ${containers.map((name) => html`<option key=${name}>${name}</option>`)}
          </select>
        </label>
        <label><input type="checkbox" checked=${isPrevious}
          onChange=${({ target }) => this.setState({ choice: target.checked })} /> Previous run</label>
      </p>
      <${ContainerLog} key=${`${container} ${isPrevious}`} id=${id} container=${container} isPrevious=${isPrevious}
        version=${version} />`
  }
}
