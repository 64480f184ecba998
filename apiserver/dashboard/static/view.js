// What one render shows: the timeline's objects at its position, in the chosen namespace ('' for all).

import { kindOf, namespaceOf, WORKLOADS } from './objects.js'

const FIRST_KINDS = ['Node', ...WORKLOADS, 'Service', 'Pod'] // the order of search results; all other kinds follow
const LEVELS = ['problem', 'warning', 'unknown']

export class View {
  constructor(timeline, namespace) {
    this.timeline = timeline
    this.namespace = namespace
    this.isPast = !timeline.isNow
    this.store = timeline.shownStore
    this.workloads = [
      ...this.others.filter(([key, { owns }]) => owns?.length > 0 && this.includes(key)),
      ...WORKLOADS.flatMap((kind) => this.list(kind)).filter(([, { isPart }]) => !isPart),
    ]
    this.knowsWorkloads = WORKLOADS.every((kind) => this.knows(kind))
  }

  // Whether an empty list of this kind means that there are none.
  knows(kind) {
    return this.timeline.isKnown && !this.timeline.rejected.includes(kind)
  }

  // Cluster-scoped objects, such as nodes, are in the view of every namespace.
  includes(key) {
    return !this.namespace || [this.namespace, ''].includes(namespaceOf(key))
  }

  // The pods of the control plane are drawn as its components, so only the search has them.
  list(kind) {
    const all = this.listWithMirrors(kind)
    return kind === 'Pod' ? all.filter(([, { isMirror }]) => !isMirror) : all
  }

  listWithMirrors(kind) {
    const all = this.timeline.list(kind)
    return this.namespace ? all.filter(([key]) => this.includes(key)) : all
  }

  // The kinds that the server only polls have no past.
  get others() {
    return this.isPast ? [] : this.timeline.others || []
  }

  listAll() {
    const kinds = new Set([...FIRST_KINDS, ...this.timeline.kinds.keys()])
    const others = this.others.filter(([key]) => this.includes(key))
    return [].concat(...[...kinds].map((kind) => this.listWithMirrors(kind)), others)
  }

  // The problems of the chosen namespace, and those of nodes and the control plane. Only the present is diagnosed.
  get problems() {
    const { all, byNamespace } = this.timeline.problems || {}
    if (this.isPast || !all) return { rows: [] }
    if (!this.namespace) return all
    const lists = [
      byNamespace[''],
      ...(Object.hasOwn(byNamespace, this.namespace) ? [byNamespace[this.namespace]] : []),
    ]
    const sum = (read) => lists.reduce((total, list) => total + (read(list) || 0), 0)
    return {
      rows: LEVELS.flatMap((level) => lists.flatMap(({ rows }) => rows.filter((row) => row.level === level))),
      totals: Object.fromEntries(LEVELS.map((level) => [level, sum(({ totals }) => totals[level])])),
      omitted: sum(({ omitted }) => omitted),
    }
  }

  // A user may be allowed to list pods but not namespaces, so the keys of the objects count too.
  listNamespaces() {
    const names = new Set([this.namespace])
    for (const [key] of this.others) if (kindOf(key) === 'Namespace') names.add(key.split('/')[1])
    for (const objects of this.timeline.kinds.values()) {
      for (const { namespace } of objects.values()) names.add(namespace)
    }
    names.delete('')
    return [...names].sort()
  }
}
