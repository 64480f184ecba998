// The diagram's data as tables, for screen readers and for users who prefer them.

import { Component, html } from './lib/html.js'
import { kindOf } from './objects.js'

const PAGE_ROWS = 100 // bounds the time of a render; a button shows further rows

// `entries` are [key, object] pairs. `columns` has a function for each heading but "name", which returns the cell.
// If not all rows are shown, those that are not `isFine` come first.
export class Table extends Component {
  state = { limit: PAGE_ROWS }

  render({ title, entries, columns, isFine = () => true, isUnknown }, { limit }) {
    const headings = Object.keys(columns)
    const hidden = entries.length - limit
    const groups = hidden > 0 && Map.groupBy(entries, ([, object]) => Boolean(isFine(object)))
    const shown = groups ? [...(groups.get(false) || []), ...(groups.get(true) || [])].slice(0, limit) : entries
    const renderCell = (heading, key, object) =>
      heading === 'name'
        ? html`<th scope="row"><button data-key=${key}>${object.name}</button></th>`
        : html`<td>${columns[heading](object, key)}</td>`
    const renderRow = ([key, object]) =>
      html`<tr key=${key}>${headings.map((heading) => renderCell(heading, key, object))}</tr>`
    const showMore = () => this.setState({ limit: 2 * limit })
    return html`<div>
      <table>
        <caption>${title} <span>${isUnknown ? 'unknown' : entries.length}</span></caption>
        <thead><tr>${headings.map((heading) => html`<th scope="col">${heading}</th>`)}</tr></thead>
        <tbody>${shown.map(renderRow)}</tbody>
      </table>
      ${hidden > 0 && html`<p class="note">and ${hidden} more <button onClick=${showMore}>Show more</button></p>`}
    </div>`
  }
}

const field = (name) => (object) => object[name]
const NAMED = { namespace: field('namespace'), name: null }
const MEMBER_COLUMNS = { name: null, role: field('role'), revision: field('revision'), behind: field('lag') }
const WORKLOAD_COLUMNS = { ...NAMED, kind: (_, key) => kindOf(key), ready: ({ count, state }) => count ?? state }
const SERVICE_COLUMNS = { ...NAMED, 'ready pods': field('count') }
const POD_COLUMNS = {
  ...NAMED,
  ready: field('ready'),
  status: field('state'),
  restarts: field('restarts'),
  node: field('node'),
}

export function Tables({ view }) {
  const pods = view.list('Pod')
  const byNode = Map.groupBy(pods, ([, pod]) => pod.node)
  const members = (view.store.members || []).map((member) => [member.name, member])
  const countPods = ({ name }) => (view.knows('Pod') ? byNode.get(name)?.length || 0 : 'unknown')
  const nodeColumns = { name: null, status: field('state'), pods: countPods }
  return html`<div class="tables">
    ${
      members.length > 0 &&
      html`<${Table} title="Members of the store" columns=${MEMBER_COLUMNS}
      entries=${members} />`
    }
    <${Table} title="Nodes" columns=${nodeColumns} entries=${view.list('Node')} isUnknown=${!view.knows('Node')}
      isFine=${({ state }) => state === 'Ready'} />
    <${Table} title="Workloads" columns=${WORKLOAD_COLUMNS} entries=${view.workloads}
      isUnknown=${!view.knowsWorkloads && view.workloads.length === 0} isFine=${field('isWhole')} />
    <${Table} title="Services" columns=${SERVICE_COLUMNS} entries=${view.list('Service')}
      isUnknown=${!view.knows('Service')} isFine=${field('isWhole')} />
    <${Table} title="Pods" columns=${POD_COLUMNS} entries=${pods} isUnknown=${!view.knows('Pod')}
      isFine=${({ mark }) => mark === 'ready'} />
  </div>`
}
