// The dashboard's root component: the header, the diagram or the tables, the problems, and the column beside them.

import { ActionButton } from './actions.js'
import { Aside } from './aside.js'
import { Details } from './details.js'
import { keepFocus } from './focus.js'
import { Component, createRef, html, render } from './lib/html.js'
import { travel } from './motion.js'
import { ControlPlane, Picture } from './picture.js'
import { Problems } from './problems.js'
import { findFirst, Results } from './search.js'
import { request } from './server.js'
import { Tables } from './tables.js'
import { Timeline } from './timeline.js'
import { View } from './view.js'

const DRAW_MS = 100 // ten renders a second look live; changes in between share one
const FREE_SHARE = 9 // after a render, the browser stays idle for at least this multiple of the render time
const SPEEDS = { live: 'Live', slow: 'Slow', paused: 'Pause' }
const ADVANCE = 'Clock + 1 min'

class Dashboard extends Component {
  timeline = new Timeline()
  searchField = createRef()
  state = { isTable: false, open: '', highlighted: null, selected: '', query: '', namespace: '', failure: '' }

  componentDidMount() {
    const { timeline } = this
    timeline.onUpdate = () => this.drawSoon()
    timeline.onChange = (change) => {
      if (!document.hidden) requestAnimationFrame(() => travel(change, timeline.speed === 'live' ? 1 : 1.5))
    }
    timeline.follow()
    keepFocus()
    document.addEventListener('keydown', this.onKeyDown)
  }

  // However many changes there are, the diagram renders at most ten times a second, and less often if it is large.
  drawSoon() {
    this.timer ??= setTimeout(() => {
      this.timer = null
      const began = performance.now()
      this.setState({}, () => {
        this.pause = Math.max(DRAW_MS, FREE_SHARE * (performance.now() - began))
      })
    }, this.pause)
  }

  open = ({ target }) => {
    const { key } = target.closest('[data-key]')?.dataset || {}
    if (key) this.setState({ open: key })
  }

  pauseAt(position) {
    this.timeline.setSpeed('paused')
    this.timeline.go(position)
    this.setState({}) // at once, so that no action can be clicked in the past
  }

  step(count) {
    this.pauseAt(this.timeline.position + count)
  }

  // Every action goes through here. It asks the timeline, because the last render may be older than its position.
  act = async (action) => {
    if (!this.timeline.isNow) throw new Error('Nothing was done, because the dashboard shows the past.')
    return await request('act', action)
  }

  advanceClock = async () => {
    try {
      await this.act({ key: 'clock', label: ADVANCE })
      this.setState({ failure: '' })
    } catch ({ message }) {
      this.setState({ failure: `${ADVANCE}: ${message}` })
    }
  }

  // Arrow keys step as in a slide show. So do the keys of a presenter remote, unless they are needed for scrolling.
  onKeyDown = (event) => {
    const { key, target } = event
    if (this.state.open) return
    if (key === 'Escape') {
      this.setState({ selected: '', query: '' })
      this.searchField.current.blur()
    }
    if (key === '/' && target !== this.searchField.current) {
      event.preventDefault()
      this.searchField.current.select()
    }
    const isWhole = document.documentElement.scrollHeight <= innerHeight
    const count = { ArrowLeft: -1, ArrowRight: 1, ...(isWhole && { PageUp: -1, PageDown: 1 }) }[key]
    const isShortcut = event.altKey || event.ctrlKey || event.metaKey // the browser's, such as Alt+← for Back
    if (count && !isShortcut && !target.closest('input, select, .picture, .tables')) this.step(count)
  }

  renderTimeline() {
    const { timeline } = this
    const { speed, position, changes, outage } = timeline
    const later = changes.length - position
    const present = outage ? 'not live' : 'now'
    const renderSpeed = ([choice, name]) => html`<button aria-pressed=${String(choice === speed && !outage)}
      onClick=${() => timeline.setSpeed(choice)}>${name}</button>`
    return html`<div class="timeline" role="group" aria-label="time">
      ${Object.entries(SPEEDS).map(renderSpeed)}
      <button onClick=${() => this.step(-1)} disabled=${position === 0} aria-label="One change back">◀</button>
      <input type="range" min="0" max=${changes.length} value=${position} aria-label="Change that is shown"
        onInput=${({ target }) => this.pauseAt(Number(target.value))} />
      <button onClick=${() => this.step(1)} disabled=${!later} aria-label="One change forward">▶</button>
      <output>${later ? `${changes[position].time}, ${later} to come` : present}</output>
    </div>`
  }

  renderHeader(view) {
    const { scope, store } = this.timeline
    const { isTable, query, namespace } = this.state
    const openFirst = async (event) => {
      if (event.key !== 'Enter' || !event.target.value.trim()) return
      event.preventDefault() // or the key would press the first button of the new dialog
      this.setState({ open: await findFirst(view, event.target.value) })
    }
    return html`<header>
      <h1>Cluster</h1>
      <input type="search" ref=${this.searchField} value=${query} aria-label="Search" placeholder="Search (press /)"
        onInput=${({ target }) => this.setState({ query: target.value })} onKeyDown=${openFirst} />
      <select aria-label="Namespace" value=${namespace} disabled=${Boolean(scope)}
        onChange=${({ target }) => this.setState({ namespace: target.value })}>
        <option value="">${scope || 'All namespaces'}</option>
        ${view.listNamespaces().map((name) => html`<option key=${name}>${name}</option>`)}
      </select>
      <button class="switch" onClick=${() => this.setState({ isTable: !isTable, query: '' })}>
        ${isTable ? 'Picture' : 'Tables'}
      </button>
      ${this.renderTimeline()}
      ${
        store.time === 'manual' &&
        html`<${ActionButton} isDisabled=${view.isPast} onClick=${this.advanceClock}>
        ${ADVANCE}
      <//>`
      }
    </header>`
  }

  // `problems` are the rows of the list of problems.
  renderView(view, problems) {
    const { isTable, query, highlighted, selected } = this.state
    if (query.trim()) return html`<${Results} key=${query} view=${view} query=${query} />`
    if (isTable) return html`<${Tables} view=${view} />`
    if (!this.timeline.isKnown) {
      // The members need no quorum, and one of them may have to be started.
      return html`<div class="picture">
        ${view.store.members && html`<${ControlPlane} store=${view.store} />`}
        <p class="note">${this.timeline.outage ? 'The nodes and pods are unknown.' : 'Reading the cluster…'}</p>
      </div>`
    }
    const affected = new Set(problems.flatMap(({ level, pods }) => (level === 'problem' ? pods : [])))
    const chosen = problems.find(({ id }) => id === selected)?.pods
    const hasChip = highlighted && [...view.workloads, ...view.list('Service')].some(([id]) => id === highlighted.id)
    return html`<${Picture} view=${view} affected=${affected}
      highlighted=${(hasChip && highlighted.pods) || (chosen?.length ? new Set(chosen) : null)} />`
  }

  // The outage of the present says nothing about the past, but a replay needs the stream as well.
  renderBanners({ isPast }) {
    const { outage, isInterrupted, isKnown, changes, position } = this.timeline
    const { failure } = this.state
    const isDown = outage && (isInterrupted || !isPast)
    const replay = isPast && `Replay: this is the cluster before ${changes[position].time}.`
    return html`<div class="banners">
      ${isDown && html`<p class="alert" role="alert">${outage} ${isKnown && 'This is what was known last.'}</p>`}
      ${failure && html`<p class="alert" role="alert">${failure}</p>`}
      ${replay && html`<p class="replay">${replay}</p>`}
    </div>`
  }

  renderProblems(problems) {
    return html`<${Problems} problems=${problems} selected=${this.state.selected}
      onSelect=${(id, then) => this.setState({ selected: id }, then)} />`
  }

  renderDetails(view, key) {
    const { timeline } = this
    const object = timeline.find(key)
    return html`<${Details} id=${key} object=${object} version=${JSON.stringify([object, timeline.storeState])}
      isPast=${view.isPast} onAct=${this.act} onPresent=${() => timeline.setSpeed('live')}
      onOpen=${this.open} onClose=${() => this.setState({ open: '', highlighted: null })} />`
  }

  render(_, { open, query, namespace }) {
    const { rejected } = this.timeline
    const view = new View(this.timeline, namespace)
    const { problems } = view
    const { rows } = problems
    const levels = new Map(rows.toReversed().flatMap(({ objects, level }) => objects.map(({ key }) => [key, level])))
    return html`${this.renderHeader(view)}
      ${this.renderBanners(view)}
      ${rejected.length > 0 && html`<p class="alert">You may not see: ${rejected.join(', ')}</p>`}
      <main onClick=${this.open}>
        ${rows.length > 0 && !query.trim() && this.renderProblems(problems)}
        ${this.renderView(view, rows)}
        <${Aside} view=${view} levels=${levels} onHighlight=${(highlighted) => this.setState({ highlighted })} />
      </main>
      ${open && this.renderDetails(view, open)}`
  }
}

render(html`<${Dashboard} />`, document.body)
