// The timeline: the changes from the server's event stream (apiserver/dashboard/events.py), and the playback position.
//
// Changes are kept in a list. `position` is the number that are shown: the diagram follows the newest, is paused,
// or steps through them, forwards and backwards.

import { kindOf, namespaceOf } from './objects.js'
import { readLines } from './server.js'

const MAX_CHANGES = 5000 // before and after the position; this bounds the memory of a tab that stays open
const RETRY_MS = 1000 // one heartbeat, so that a server that is back shows as soon as any other change of health
const SILENCE_MS = 5000 // the server sends a heartbeat every second
const SETTLE_MS = 2500 // the list opens only if problems last this long: a Service may be applied before its pods
const SLOW_MS = 1100
const HURRY = 30 // if more changes than this wait to be shown, "slow" goes faster

const { compare } = new Intl.Collator(undefined, { numeric: true })

export class Timeline {
  kinds = new Map() // kind → key → the object's view model, from the server
  lists = new Map() // kind → a sorted list of the same; a cache that any change invalidates
  changes = [] // as the server sent them; `old` holds the previous view models
  position = 0
  speed = 'paused' // 'live', 'slow' or 'paused'
  problems = null // {all, byNamespace}; see apiserver/dashboard/problems.py
  rejected = []
  others = null // [key, object] pairs of the kinds that the server only polls
  unsearched = [] // the kinds that are missing from `others`
  isKnown = false // whether the server has sent the objects
  store = {}
  storeState = '' // changes if a member gets another role, or a component stops or starts
  recent = [] // the changes since the last report of the store
  outage = '' // why the page is not live: the cluster is unavailable, or the server or the stream is behind
  isInterrupted = false
  onUpdate = () => {} // called when there is anything new to draw
  onChange = () => {} // called with the change when playback advances by one change

  // Reads the stream forever. After a reconnect, the server resends the full state.
  async follow() {
    for (;;) {
      const ending = new AbortController()
      const expectMore = () => {
        clearTimeout(this.watchdog)
        this.watchdog = setTimeout(() => ending.abort(), SILENCE_MS)
      }
      try {
        expectMore()
        await readLines(
          'events',
          (line) => {
            expectMore()
            this.receive(JSON.parse(line))
          },
          ending.signal,
        )
        this.outage = 'The dashboard server stopped.'
      } catch (error) {
        this.outage = error.message
      }
      this.isInterrupted = true
      this.onUpdate()
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS))
    }
  }

  receive({ objects, changes = [], outage, problems, problemsByNamespace, others, store, ...news }) {
    Object.assign(this, news, { isInterrupted: false })
    if (problems) this.receiveProblems({ all: problems, byNamespace: problemsByNamespace })
    if (others) {
      const addName = ([key, item]) => [key, { name: key.split('/').at(-1), namespace: namespaceOf(key), ...item }]
      this.others = Object.entries(others).map(addName)
    }
    if (outage !== undefined) this.outage = outage && `${outage[0].toUpperCase()}${outage.slice(1)}.`
    if (objects) this.begin(objects, changes)
    else {
      this.add(changes)
      for (const change of changes) this.recent.push(change)
      if (this.speed === 'live') this.go(this.changes.length)
    }
    this.trim()
    if (store) this.receiveStore(store)
    this.onUpdate()
  }

  // The state of the control plane at a change is known only if the reports before and after the change agree.
  receiveStore(store) {
    const state = JSON.stringify([store.members?.map(({ role }) => role), store.stopped])
    if (state === this.storeState) {
      const members = store.members?.map(({ name, role }) => ({ name, role }))
      for (const change of this.recent) change.store = { members, stopped: store.stopped }
    }
    Object.assign(this, { store, storeState: state, recent: [] })
  }

  // The members and the stopped components at the position that is shown.
  get shownStore() {
    if (this.isNow) return this.store
    const members = this.store.members?.map(({ name }) => ({ name, role: 'unknown' }))
    return this.changes[this.position - 1]?.store ?? { members }
  }

  receiveProblems(problems) {
    this.newestProblems = problems
    const show = () => {
      clearTimeout(this.settling)
      this.settling = null
      this.problems = this.newestProblems
      this.onUpdate()
    }
    const wouldOpen = this.problems?.all.rows.length === 0 && problems.all.rows.length > 0
    if (wouldOpen) this.settling ??= setTimeout(show, SETTLE_MS)
    else show()
  }

  // A replay keeps its place across a reconnect, although the server may send another part of the history.
  begin(objects, changes) {
    const isReplay = this.isKnown && this.speed !== 'live'
    const shownRevision = this.changes[this.position - 1]?.revision ?? 0
    this.kinds = new Map()
    this.lists = new Map()
    this.show(objects)
    this.changes = []
    this.position = 0
    this.add(changes)
    this.go(
      isReplay ? this.changes.findLastIndex(({ revision }) => revision <= shownRevision) + 1 : this.changes.length,
      false,
    )
    this.storeState = '' // the reports before an interruption say nothing about later changes
    if (this.isKnown) return
    this.isKnown = true
    this.setSpeed('live')
  }

  // A change without an activity line is merged into the previous change.
  add(changes) {
    for (const change of changes) {
      const last = this.changes.at(-1)
      if (change.verb) this.changes.push(change)
      else {
        if (this.isNow) {
          const old = this.show(change.objects)
          if (last) last.old = { ...old, ...last.old }
        }
        if (last) Object.assign(last.objects, change.objects)
      }
    }
  }

  // Drops the oldest changes. If a replay is far behind, it merges some of the changes to come instead of moving.
  trim() {
    const { changes } = this
    const ahead = changes.length - this.position - MAX_CHANGES
    if (ahead > 0) {
      const index = this.position + MAX_CHANGES / 2
      const { objects } = changes[index]
      const merged = changes.splice(index + 1, ahead)
      for (const change of merged) Object.assign(objects, change.objects)
      const { time, revision } = merged.at(-1)
      const line = { actor: 'dashboard', verb: 'skips', object: 'many changes', detail: '', key: '', path: [] }
      changes[index] = { time, revision, objects, ...line }
    }
    const behind = this.position - MAX_CHANGES
    if (behind > 0) {
      changes.splice(0, behind)
      this.position -= behind
    }
  }

  go(position, isSeen = true) {
    const goal = Math.max(0, Math.min(position, this.changes.length))
    while (this.position < goal) {
      const change = this.changes[this.position++]
      change.old = this.show(change.objects)
      if (isSeen) this.onChange(change)
    }
    while (this.position > goal) this.show(this.changes[--this.position].old)
    this.onUpdate()
  }

  // Applies view model updates, and returns the previous values.
  show(objects) {
    const old = {}
    for (const [key, object] of Object.entries(objects)) {
      const kind = kindOf(key)
      if (!this.kinds.has(kind)) this.kinds.set(kind, new Map())
      const known = this.kinds.get(kind)
      old[key] = known.get(key) || null
      if (object) known.set(key, object)
      else known.delete(key)
      this.lists.delete(kind)
    }
    return old
  }

  setSpeed(speed) {
    this.speed = speed
    clearTimeout(this.timer)
    if (speed === 'live') this.go(this.changes.length)
    if (speed === 'slow') this.walk()
    this.onUpdate()
  }

  walk() {
    const waiting = this.changes.length - this.position
    if (waiting) this.go(this.position + 1)
    this.timer = setTimeout(() => this.walk(), waiting ? SLOW_MS / Math.max(1, waiting / HURRY) : 100)
  }

  get isNow() {
    return this.position === this.changes.length
  }

  find(key) {
    return this.kinds.get(kindOf(key))?.get(key)
  }

  // Returns the [key, object] pairs of a kind, sorted by name. They are stored in this order, so they re-sort fast.
  list(kind) {
    if (!this.lists.has(kind)) {
      const list = [...(this.kinds.get(kind) || [])].sort(([one], [other]) => compare(one, other))
      this.kinds.set(kind, new Map(list))
      this.lists.set(kind, list)
    }
    return this.lists.get(kind)
  }
}
