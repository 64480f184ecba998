// The dashboard's root component: a header with the timeline, the diagram or the tables, the problems, and the activity log.

import { request } from './server.js'
import { Details } from './details.js'
import { Component, html, render } from './lib/html.js'
import { travel } from './motion.js'
import { colorOf, WORKLOADS } from './objects.js'
import { Picture } from './picture.js'
import { Icon, Problems } from './problems.js'
import { Timeline } from './timeline.js'
import { Tables } from './tables.js'

const DRAW_MS = 100 // ten renders a second look live; changes in between share one
const FREE_SHARE = 9 // after a render, the browser stays idle for at least this multiple of the render time
const MAX_LINES = 200 // several screens; older changes are not drawn
const MAX_LARGE_CHIPS = 6
const SPEEDS = { live: 'Live', slow: 'Slow', paused: 'Pause' }

const clock = (time) => new Date(1000 * time).toTimeString().slice(0, 8)

class Dashboard extends Component {
  timeline = new Timeline()
  state = { isTable: false, open: '', highlighted: null, selected: '' }

  componentDidMount() {
    this.timeline.onUpdate = () => this.drawSoon()
    this.timeline.onChange = (change) => document.hidden || requestAnimationFrame(() => travel(change, this.timeline.speed === 'live' ? 1 : 1.5))
    this.timeline.follow()
    document.addEventListener('keydown', this.onKeyDown)
  }

  // However many changes there are, the diagram renders at most ten times a second, and less often if it is large.
  drawSoon() {
    this.timer ??= setTimeout(() => {
      this.timer = null
      const began = performance.now()
      this.setState({}, () => (this.pause = Math.max(DRAW_MS, FREE_SHARE * (performance.now() - began))))
    }, this.pause)
  }

  open = ({ target }) => {
    const { key } = target.closest('[data-key]')?.dataset || {}
    if (key) this.setState({ open: key })
  }

  pauseAt(position) {
    this.timeline.setSpeed('paused')
    this.timeline.go(position)
  }

  step(count) {
    this.pauseAt(this.timeline.position + count)
  }

  // Arrow keys step as in a slide show. So do the keys of a presenter remote, unless they are needed for scrolling.
  onKeyDown = ({ key, target }) => {
    if (key === 'Escape' && !this.state.open) this.setState({ selected: '' })
    const isWhole = document.documentElement.scrollHeight <= innerHeight
    const count = { ArrowLeft: -1, ArrowRight: 1, ...(isWhole && { PageUp: -1, PageDown: 1 }) }[key]
    if (count && !target.closest('input, dialog, .picture')) this.step(count)
  }

  renderTimeline() {
    const { timeline } = this
    const { speed, position, changes } = timeline
    const later = changes.length - position
    return html`<div class="timeline" role="group" aria-label="time">
      ${Object.entries(SPEEDS).map(([choice, name]) => html`<button aria-pressed=${String(choice === speed && !timeline.outage)} onClick=${() => timeline.setSpeed(choice)}>${name}</button>`)}
      <button onClick=${() => this.step(-1)} disabled=${position === 0} aria-label="One change back">◀</button>
      <input type="range" min="0" max=${changes.length} value=${position} aria-label="Change that is shown" onInput=${({ target }) => this.pauseAt(Number(target.value))} />
      <button onClick=${() => this.step(1)} disabled=${!later} aria-label="One change forward">▶</button>
      <output>${timeline.outage ? 'no response' : later ? `${clock(changes[position].time)}, ${later} to come` : 'now'}</output>
    </div>`
  }

  // Workloads and Services, which highlight their pods. `levels` maps keys to the levels of their problems.
  renderChips(title, kinds, levels) {
    const { timeline } = this
    const objects = kinds.flatMap((kind) => timeline.list(kind))
    const rank = ([key, { isWhole }]) => (levels.has(key) ? 0 : isWhole ? 2 : 1)
    const isMany = objects.length > MAX_LARGE_CHIPS
    const chips = (isMany ? objects.toSorted((one, other) => rank(one) - rank(other)) : objects).map(([key, object]) => {
      const level = levels.get(key)
      const highlight = () => {
        const { pods = timeline.list('Pod').filter(([, pod]) => pod.workload === key).map(([id]) => id) } = object
        this.setState({ highlighted: pods && new Set(pods) })
      }
      const clearHighlight = () => this.setState({ highlighted: null })
      return html`<li key=${key}><button data-key=${key} class=${`chip ${level ? `is-${level}` : object.isWhole ? '' : 'short'}`} style=${{ '--color': kinds === WORKLOADS ? colorOf(key) : null }}
        onMouseEnter=${highlight} onMouseLeave=${clearHighlight} onFocus=${highlight} onBlur=${clearHighlight}>${object.name} <span class="count">${object.count}</span>${level && html`<${Icon} level=${level} />`}</button></li>`
    })
    return html`<section aria-label=${title}><h2>${title}</h2>${chips.length ? html`<ul class=${`chips ${isMany ? 'small' : ''}`}>${chips}</ul>` : html`<p>none</p>`}</section>`
  }

  render(_, { isTable, open, highlighted, selected }) {
    const { timeline } = this
    const { changes, position, outage, problems, rejected, store } = timeline
    const lines = changes.slice(Math.max(0, position - MAX_LINES), position)
    // Problems describe the present, so they do not mark the objects of a paused replay.
    const isPast = timeline.speed === 'paused' && !timeline.isNow
    const rows = problems?.rows || []
    const current = isPast ? [] : rows
    const levels = new Map(current.toReversed().flatMap(({ objects, level }) => objects.map(({ key }) => [key, level])))
    const affected = new Set(current.flatMap(({ level, pods }) => (level === 'problem' ? pods : [])))
    const chosen = rows.find(({ id }) => id === selected)?.pods
    return html`<header>
        <h1>Cluster</h1>
        ${this.renderTimeline()}
        ${store.time === 'manual' && html`<button onClick=${() => request('act', { key: 'clock', label: 'Clock + 1 min' })}>Clock + 1 min</button>`}
        <button onClick=${() => this.setState({ isTable: !isTable })}>${isTable ? 'Picture' : 'Tables'}</button>
      </header>
      ${outage && html`<p class="alert" role="alert">${outage} ${timeline.isKnown && 'This is what was known last.'}</p>`}
      ${rejected.length > 0 && html`<p class="alert">You may not see: ${rejected.join(', ')}</p>`}
      <main onClick=${this.open}>
        ${rows.length > 0 && html`<${Problems} problems=${problems} selected=${selected} isPast=${isPast} onSelect=${(id, then) => this.setState({ selected: id }, then)} />`}
        ${!timeline.isKnown ? html`<p>Reading the cluster…</p>` : isTable ? html`<${Tables} timeline=${timeline} />`
          : html`<${Picture} timeline=${timeline} change=${changes[position - 1]} affected=${affected} highlighted=${highlighted || (chosen?.length ? new Set(chosen) : null)} />`}
        <aside>
          ${this.renderChips('Workloads', WORKLOADS, levels)}
          ${this.renderChips('Services', ['Service'], levels)}
          <section class="happened" aria-label="what happens"><h2>What happens</h2>
            <ol>${lines.map((change, n) => html`<li key=${position - lines.length + n}><time>${clock(change.time)}</time> <em>${change.actor}</em> ${change.verb} <button data-key=${change.key}>${change.object}</button> <i>${change.detail}</i></li>`).reverse()}</ol>
            ${lines.length ? '' : html`<p>Nothing yet. Try <code>kubectl create deployment hello --image=hello --replicas=3</code></p>`}
          </section>
        </aside>
      </main>
      ${open && html`<${Details} key=${open} id=${open} object=${timeline.find(open)} onOpen=${this.open} onClose=${() => this.setState({ open: '' })} />`}`
  }
}

render(html`<${Dashboard} />`, document.body)
