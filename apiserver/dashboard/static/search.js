// The search over all kinds. The server parses the query: apiserver/dashboard/queries.py has the fields.

import { Component, html } from './lib/html.js'
import { kindOf } from './objects.js'
import { request } from './server.js'
import { Table } from './tables.js'
import { View } from './view.js'

const COLUMNS = {
  kind: (_, key) => kindOf(key),
  namespace: ({ namespace }) => namespace,
  name: null,
  status: ({ state, count }) => state ?? count,
  node: ({ node }) => node,
}
const OPERATORS = {
  In: (value, values) => values.includes(value),
  NotIn: (value, values) => !values.includes(value),
  Exists: (value) => value !== undefined,
  DoesNotExist: (value) => value === undefined,
  Gt: (value, [bound]) => Number(value || Number.NaN) > Number(bound),
  Lt: (value, [bound]) => Number(value || Number.NaN) < Number(bound),
}

// `labels` is a string such as "app=web tier=front".
function findLabel(labels, key) {
  const start = ` ${labels}`.indexOf(` ${key}=`)
  return start < 0 ? undefined : labels.slice(start + key.length + 1).split(' ', 1)[0]
}

const texts = new WeakMap() // by object; a change replaces the object

function textOf(key, object) {
  const { count = '', state = count, node = '' } = object
  if (!texts.has(object)) texts.set(object, `${key} ${state} ${node}`.toLowerCase())
  return texts.get(object)
}

// Returns a function that tests a [key, object] pair.
function compileTerm({ text, kinds, name }) {
  const isOfKind = (key) => kinds.length > 0 && kinds.includes(kindOf(key))
  if (name) return ([key, object]) => object.name.startsWith(name) && isOfKind(key)
  const lower = text.toLowerCase()
  const hasLabel = ({ labels }) => labels.includes(text) && findLabel(labels, text) !== undefined
  return ([key, object]) => textOf(key, object).includes(lower) || isOfKind(key) || hasLabel(object)
}

function compileRequirement([label, operator, values]) {
  return ([, { labels }]) => OPERATORS[operator](findLabel(labels, label), values)
}

// Returns the matching [key, object] pairs. Those whose whole name is one of the words come first, and then
// those whose node's whole name is.
function search(view, { namespace, terms, requirements }) {
  const names = terms.map(({ text }) => text.toLowerCase().split('/').at(-1))
  // As in kubectl, -n does not apply to a cluster-scoped kind that the query names.
  const isInScope = ([key, object]) =>
    !namespace || object.namespace || terms.some(({ kinds }) => kinds.includes(kindOf(key)))
  const all = (namespace === null ? view : new View(view.timeline, namespace)).listAll()
  const tests = [...terms.map(compileTerm), ...requirements.map(compileRequirement), isInScope]
  const found = tests.reduce((entries, test) => entries.filter(test), all)
  const groups = Map.groupBy(found, ([, { name, node }]) => (names.includes(name) ? 0 : 2 - names.includes(node)))
  return [0, 1, 2].flatMap((rank) => groups.get(rank) || [])
}

// Returns a sentence about the first word that matches no object at all, or ''.
function explainNoResults(view, { terms }) {
  const all = new View(view.timeline, '').listAll()
  const word = terms.length > 1 && terms.find((term) => term.kinds.length === 0 && !all.some(compileTerm(term)))
  return word ? `No object matches "${word.text}".` : ''
}

const parse = (query) => request(`query?${new URLSearchParams({ text: query })}`)

// Until the server has responded, or if it cannot, the query counts as plain words.
function splitWords(query) {
  const words = query.trim().split(/\s+/)
  return { namespace: null, terms: words.map((text) => ({ text, kinds: [], name: '' })), requirements: [] }
}

// Returns the key of the first result, or ''.
export async function findFirst(view, query) {
  const parsed = await parse(query).catch(() => splitWords(query))
  return (!parsed.error && search(view, parsed)[0]?.[0]) || ''
}

// Needs `query` as its key.
export class Results extends Component {
  state = { parsed: splitWords(this.props.query), isParsed: false, failure: '' }

  async componentDidMount() {
    try {
      const parsed = await parse(this.props.query)
      if (parsed.error) this.setState({ failure: parsed.error })
      else if (parsed.terms.length > 1 || JSON.stringify(parsed) !== JSON.stringify(this.state.parsed))
        this.setState({ parsed, isParsed: true })
    } catch ({ message }) {
      this.setState({ failure: `Only plain words can be found now: ${message}` })
    }
  }

  render({ view }, { parsed, isParsed, failure }) {
    const { others, unsearched } = view.timeline
    let gap = ''
    if (failure) gap = failure
    else if (view.isPast)
      gap = 'A replay has only the kinds that the dashboard watches, such as nodes, workloads and Services.'
    else if (!others) gap = 'ConfigMaps, custom resources and other kinds have not been read yet.'
    else if (unsearched.length > 0) gap = `The search omits kinds that could not be listed: ${unsearched.join(', ')}.`
    const entries = search(view, parsed)
    const cause = entries.length === 0 && isParsed && others && explainNoResults(view, parsed)
    return html`<div class="tables">
      <${Table} title="Search results" columns=${COLUMNS} entries=${entries}
        isUnknown=${!view.timeline.isKnown} />
      ${cause && html`<p class="note">${cause}</p>`}
      ${gap && html`<p class="note">${gap}</p>`}
    </div>`
  }
}
