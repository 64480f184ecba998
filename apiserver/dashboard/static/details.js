// The detail view of one object or component. apiserver/dashboard/details.py has the fields.

import { Actions } from './actions.js'
import { Component, createRef, html } from './lib/html.js'
import { Log } from './log.js'
import { Icon } from './problems.js'
import { request } from './server.js'

const RELOAD_MS = { min: 1000, max: 10_000 }
const FREE_SHARE = 9 // within those bounds, the server rests for this multiple of the time that a response took
const PAST_FACTS = { state: 'Status', ready: 'Ready', count: 'Count', restarts: 'Restarts', node: 'Node' }

const Link = ({ link: { key, text, note } }) =>
  key ? html`<button class="link" data-key=${key}>${text}</button> ${note}` : note

function Cell({ cell }) {
  if (cell.level)
    return html`<td class=${`is-${cell.level}`}>
    <span role="img" aria-label=${cell.level}><${Icon} level=${cell.level} /></span> ${cell.text}</td>`
  return html`<td>${cell.key ? html`<${Link} link=${cell} />` : cell}</td>`
}

function Section({ content }) {
  if (typeof content === 'string') return html`<pre>${content}</pre>`
  if (content.length === 0) return html`<p>There are none.</p>`
  const renderCell = (cell) => html`<${Cell} cell=${cell} />`
  const renderRow = (row) => html`<tr key=${row[0].key}>${row.map(renderCell)}</tr>`
  return html`<table><tbody>${content.map(renderRow)}</tbody></table>`
}

function Facts({ facts }) {
  const renderLink = (link) => html`<div key=${link.key}><${Link} link=${link} /></div>`
  const renderValue = (value) => (Array.isArray(value) ? value.map(renderLink) : value)
  return html`<dl>${facts.map(([name, value]) => html`<dt>${name}</dt><dd>${renderValue(value)}</dd>`)}</dl>`
}

// The server knows only the present. So a replay shows what the view model, `object`, was at that time.
function Past({ object = {}, onPresent }) {
  const fields = Object.entries(PAST_FACTS).filter(([field]) => (object[field] ?? '') !== '')
  return html`<p class="note">This is the past. Actions, Events and logs exist only for the present.${' '}
      <button onClick=${onPresent}>Show the present</button></p>
    <${Facts} facts=${fields.map(([field, name]) => [name, object[field]])} />`
}

// Shows the object or component with the key `id`. It reloads every few seconds, and at once if `version` changes.
class Content extends Component {
  state = { details: null, section: 'Overview', isBusy: false, message: '', failure: '' }
  heading = createRef()
  newestLoad = 0

  componentDidMount() {
    this.heading.current.focus() // the link that led here is gone
    this.load()
  }

  componentDidUpdate() {
    if (!this.isLoading && this.version !== this.props.version) this.load()
  }

  componentWillUnmount() {
    clearTimeout(this.timer)
    this.newestLoad = Number.NaN
  }

  async load() {
    clearTimeout(this.timer)
    const number = ++this.newestLoad
    const began = performance.now()
    Object.assign(this, { isLoading: true, version: this.props.version })
    const result = await request(`details?${new URLSearchParams({ key: this.props.id })}`).then(
      (details) => ({ details, failure: '' }),
      ({ message }) => ({ failure: message }),
    )
    if (number !== this.newestLoad) return
    this.isLoading = false
    this.setState({ ...result, isBusy: this.isRunning })
    this.loadLater(Math.min(RELOAD_MS.max, Math.max(RELOAD_MS.min, FREE_SHARE * (performance.now() - began))))
  }

  loadLater(pause) {
    this.timer = setTimeout(() => (document.hidden ? this.loadLater(RELOAD_MS.min) : this.load()), pause)
  }

  // The buttons stay disabled until a load has shown the action's effect.
  run = async ({ label }, uid) => {
    if (this.isRunning) return
    this.isRunning = true
    this.setState({ isBusy: true, message: 'Waiting for the cluster…' })
    const message = await this.props.onAct({ key: this.props.id, label, uid }).then(
      (command) => `Done: ${command}`,
      (error) => `${label}: ${error.message}`,
    )
    this.isRunning = false
    this.setState({ message })
    this.load()
  }

  renderBody({ text, facts, sections, containers, crash }, section) {
    const { id, version } = this.props
    if (section === 'Log') return html`<${Log} id=${id} containers=${containers} crash=${crash} version=${version} />`
    if (section !== 'Overview') return html`<${Section} content=${sections[section]} />`
    return html`${text && html`<p class="verdict">${text}</p>`}
      <${Facts} facts=${facts} />
      ${sections.Events?.length > 0 && html`<h3>Events</h3><${Section} content=${sections.Events} />`}`
  }

  renderDetails(details) {
    const { object, isPast, onPresent } = this.props
    const names = ['Overview', ...Object.keys(details.sections), ...(details.containers.length ? ['Log'] : [])]
    const section = names.includes(this.state.section) ? this.state.section : 'Overview'
    const renderTab = (name) => html`<button key=${name} aria-pressed=${String(name === section)} disabled=${isPast}
      onClick=${() => this.setState({ section: name })}>${name}</button>`
    const body = isPast ? html`<${Past} object=${object} onPresent=${onPresent} />` : this.renderBody(details, section)
    return html`<p class="about">${details.about}</p>
      <${Actions} actions=${details.actions} title=${details.title} uid=${details.uid} onRun=${this.run}
        isPast=${isPast} isBusy=${this.state.isBusy} />
      ${details.note && html`<p class="about">${details.note}</p>`}
      <div class="sections" role="group" aria-label="sections">${names.length > 1 && names.map(renderTab)}</div>
      <div class="body" tabindex="0">${body}</div>`
  }

  render({ id }, { details, message, failure }) {
    const staleness = failure && details ? `${failure} This is what was known last.` : failure
    return html`<form method="dialog">
        <h2 id="details-title" tabindex="-1" ref=${this.heading}>${details?.title || id}</h2>
        <button aria-label="Close">✕</button>
      </form>
      ${details ? this.renderDetails(details) : !failure && html`<p>Reading…</p>`}
      <footer>
        <p role="status">${message}</p>
        ${staleness && html`<p class="alert" role="alert">${staleness}</p>`}
      </footer>`
  }
}

// One dialog serves a whole chain of links, so that closing it returns the focus to where the chain began.
export class Details extends Component {
  dialog = createRef()

  componentDidMount() {
    this.dialog.current.showModal()
  }

  render({ onOpen, onClose, ...content }) {
    return html`<dialog ref=${this.dialog} onClick=${onOpen} onClose=${onClose} aria-labelledby="details-title">
      <${Content} key=${content.id} ...${content} />
    </dialog>`
  }
}
