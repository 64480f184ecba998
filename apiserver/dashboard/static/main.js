// The dashboard's root component: a header with the timeline, the diagram or the tables, and the activity log.

import { request } from './server.js'
import { Details } from './details.js'
import { Component, html, render } from './lib/html.js'
import { travel } from './motion.js'
import { hue, Picture, WORKLOADS } from './picture.js'
import { Timeline } from './timeline.js'
import { Tables } from './tables.js'

const DRAW_MS = 100
const FREE_SHARE = 9 // after a render, the browser stays idle for at least this multiple of the render time
const MAX_LINES = 200
const SPEEDS = { live: 'Live', slow: 'Slow', paused: 'Pause' }

const clock = (time) => new Date(1000 * time).toTimeString().slice(0, 8)

class Dashboard extends Component {
  timeline = new Timeline()
  state = { isTable: false, open: '', lit: null }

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

  step(count) {
    this.timeline.setSpeed('paused')
    this.timeline.go(this.timeline.position + count)
  }

  // Arrow keys step as in a slide show. So do the keys of a presenter remote, unless they are needed for scrolling.
  onKeyDown = ({ key, target }) => {
    const isWhole = document.documentElement.scrollHeight <= innerHeight
    const count = { ArrowLeft: -1, ArrowRight: 1, ...(isWhole && { PageUp: -1, PageDown: 1 }) }[key]
    if (count && !target.closest('input, dialog, .picture')) this.step(count)
  }

  renderTimeline() {
    const { timeline } = this
    const { speed, position, changes } = timeline
    const later = changes.length - position
    return html`<div class="timeline" role="group" aria-label="time">
      ${Object.entries(SPEEDS).map(([each, name]) => html`<button aria-pressed=${String(each === speed && !timeline.problem)} onClick=${() => timeline.setSpeed(each)}>${name}</button>`)}
      <button onClick=${() => this.step(-1)} disabled=${position === 0} aria-label="One change back">◀</button>
      <input type="range" min="0" max=${changes.length} value=${position} aria-label="Change that is shown" onInput=${({ target }) => this.step(Number(target.value) - position)} />
      <button onClick=${() => this.step(1)} disabled=${!later} aria-label="One change forward">▶</button>
      <output>${timeline.problem ? 'no response' : later ? `${clock(changes[position].time)}, ${later} to come` : 'now'}</output>
    </div>`
  }

  // Workloads and Services, which highlight their pods.
  renderChips(title, kinds) {
    const { timeline } = this
    const chips = kinds.flatMap((kind) => timeline.list(kind)).map(([key, object]) => {
      const light = () => {
        const { pods = timeline.list('Pod').filter(([, pod]) => pod.workload === key).map(([id]) => id) } = object
        this.setState({ lit: pods && new Set(pods) })
      }
      const dark = () => this.setState({ lit: null })
      return html`<li key=${key}><button data-key=${key} class=${`chip ${object.isWhole ? '' : 'short'}`} style=${{ '--hue': hue(key) }}
        onMouseEnter=${light} onMouseLeave=${dark} onFocus=${light} onBlur=${dark}>${object.name} <span>${object.count}</span></button></li>`
    })
    return html`<section aria-label=${title}><h2>${title}</h2>${chips.length ? html`<ul class="chips">${chips}</ul>` : html`<p>none</p>`}</section>`
  }

  render(_, { isTable, open, lit }) {
    const { timeline } = this
    const { changes, position, problem, unready, rejected, store } = timeline
    const lines = changes.slice(Math.max(0, position - MAX_LINES), position)
    return html`<header>
        <h1>Cluster</h1>
        ${this.renderTimeline()}
        ${store.time === 'manual' && html`<button onClick=${() => request('act', { key: 'clock', label: 'Clock + 1 min' })}>Clock + 1 min</button>`}
        <button onClick=${() => this.setState({ isTable: !isTable })}>${isTable ? 'Picture' : 'Tables'}</button>
      </header>
      ${problem && html`<p class="problem" role="alert">${problem} ${timeline.isKnown && 'This is what was known last.'}</p>`}
      ${rejected.length > 0 && html`<p class="problem">You may not see: ${rejected.join(', ')}</p>`}
      <main onClick=${this.open}>
        ${!timeline.isKnown ? html`<p>Reading the cluster…</p>` : isTable ? html`<${Tables} timeline=${timeline} />` : html`<${Picture} timeline=${timeline} change=${changes[position - 1]} lit=${lit} />`}
        <aside>
          ${this.renderChips('Workloads', WORKLOADS)}
          ${this.renderChips('Services', ['Service'])}
          ${timeline.isNow && unready.length > 0 && html`<section class="unready" aria-label="not ready"><h2>Not ready</h2>
            <ul>${unready.map(({ key, text }) => html`<li key=${key}><button data-key=${key}>${text}</button></li>`)}</ul></section>`}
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
