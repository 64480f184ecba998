// The diagram's data as tables, for screen readers and for users who prefer them.

import { html } from './lib/html.js'
import { WORKLOADS } from './objects.js'

const MAX_ROWS = 500 // bounds the time of a render; beyond it, rows that are not fine come first, and the rest is counted

// If the list is truncated, rows with problems come first.
const choose = (list, isFine) => (list.length > MAX_ROWS ? [...list.filter((row) => !isFine(row)), ...list.filter(isFine)] : list)

function Table({ title, columns, rows }) {
  return html`<table><caption>${title} <span>${rows.length}</span></caption>
    <thead><tr>${columns.map((column) => html`<th scope="col">${column}</th>`)}</tr></thead>
    <tbody>${rows.slice(0, MAX_ROWS).map(([key, name, ...cells]) => html`<tr key=${key}>
      <th scope="row"><button data-key=${key}>${name}</button></th>${cells.map((cell) => html`<td>${cell}</td>`)}</tr>`)}</tbody>
    ${rows.length > MAX_ROWS && html`<tfoot><tr><td colspan=${columns.length}>and ${rows.length - MAX_ROWS} more</td></tr></tfoot>`}
  </table>`
}

export function Tables({ timeline }) {
  const pods = timeline.list('Pod')
  const byNode = Map.groupBy(pods, ([, pod]) => pod.node)
  const { members = [] } = timeline.store
  return html`<div class="tables">
    ${members.length > 0 && html`<${Table} title="Members of the store" columns=${['name', 'role', 'revision', 'behind']}
      rows=${members.map(({ name, role, revision, lag }) => [name, name, role, revision, lag])} />`}
    <${Table} title="Nodes" columns=${['name', 'status', 'pods']}
      rows=${choose(timeline.list('Node'), ([, { state }]) => state === 'Ready').map(([key, { name, state }]) => [key, name, state, byNode.get(name)?.length || 0])} />
    <${Table} title="Workloads" columns=${['name', 'kind', 'ready']}
      rows=${WORKLOADS.flatMap((kind) => timeline.list(kind).map(([key, { name, count }]) => [key, name, kind, count]))} />
    <${Table} title="Services" columns=${['name', 'ready pods']} rows=${timeline.list('Service').map(([key, { name, count }]) => [key, name, count])} />
    <${Table} title="Pods" columns=${['name', 'namespace', 'ready', 'status', 'restarts', 'node']}
      rows=${choose(pods, ([, { mark }]) => mark === 'ready').map(([key, pod]) => [key, pod.name, pod.namespace, pod.ready, pod.state, pod.restarts, pod.node])} />
  </div>`
}
