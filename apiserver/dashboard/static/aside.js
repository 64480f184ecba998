// The column beside the diagram: workloads, Services, and the activity log.

import { html } from './lib/html.js'
import { colorOf, kindOf, Namespace } from './objects.js'
import { Icon } from './problems.js'

const MAX_LINES = 200 // several screens; older changes are not drawn
const MAX_LARGE_CHIPS = 6
const MAX_CHIPS = 100 // bounds the time of a render; the tables and the search have the rest

// A workload or a Service, which highlights its pods.
function Chip({ id, object, level, view, onHighlight }) {
  const isService = kindOf(id) === 'Service'
  const highlight = () => {
    const owned = new Set([id, ...(object.owns || [])])
    const isOwn = (key, { workload }) => owned.has(workload) || owned.has(key)
    const listOwned = () => view.list('Pod').flatMap(([key, pod]) => (isOwn(key, pod) ? [key] : []))
    const pods = isService ? object.pods : listOwned()
    onHighlight(pods && { id, pods: new Set(pods) })
  }
  const clear = () => onHighlight(null)
  const kind = !isService && html`<span class="kind">${kindOf(id).split('.')[0].toLowerCase()}/</span>`
  const shortage = object.isWhole ? '' : 'short'
  return html`<li><button data-key=${id} class=${`chip ${level ? `is-${level}` : shortage}`}
    style=${{ '--color': isService ? null : colorOf(id) }}
    onMouseEnter=${highlight} onMouseLeave=${clear} onFocus=${highlight} onBlur=${clear}>
    ${kind}${object.name}<${Namespace} of=${object} /> <span class="count">${object.count ?? object.state}</span>
    ${level && html`<${Icon} level=${level} />`}
  </button></li>`
}

// `levels` maps keys to the levels of their problems.
function Chips({ title, entries, isKnown, levels, ...shared }) {
  const rank = ([key, { isWhole }]) => (levels.has(key) ? 0 : 1 + Number(isWhole))
  const isMany = entries.length > MAX_LARGE_CHIPS
  const sorted = isMany ? entries.toSorted((one, other) => rank(one) - rank(other)) : entries
  const renderChip = ([key, object]) =>
    html`<${Chip} key=${key} id=${key} object=${object} level=${levels.get(key)} ...${shared} />`
  const chips = sorted.slice(0, MAX_CHIPS).map(renderChip)
  return html`<section aria-label=${title}>
    <h2>${title}</h2>
    ${chips.length > 0 && html`<ul class=${`chips ${isMany ? 'small' : ''}`}>${chips}</ul>`}
    ${chips.length === 0 && html`<p>${isKnown ? 'none' : 'unknown'}</p>`}
    ${entries.length > MAX_CHIPS && html`<p class="note">and ${entries.length - MAX_CHIPS} more in the tables</p>`}
  </section>`
}

const Line = ({ change: { time, actor, verb, key, object, detail } }) => html`<li>
  <time>${time}</time> <em>${actor}</em> ${verb} <button data-key=${key}>${object}</button> <i>${detail}</i>
</li>`

function Activity({ view }) {
  const { changes, position, isKnown, timeZone } = view.timeline
  const shown = changes.slice(0, position).filter(({ key }) => view.includes(key))
  const lines = shown.slice(-MAX_LINES).reverse()
  const hint = html`Nothing yet. Try <code>kubectl create deployment hello --image=hello --replicas=3</code>`
  return html`<section class="happened" aria-label="what happens">
    <h2>What happens ${timeZone && html`<span class="namespace">all times in ${timeZone}</span>`}</h2>
    <ol>${lines.map((change) => html`<${Line} key=${change} change=${change} />`)}</ol>
    ${lines.length === 0 && html`<p>${isKnown ? hint : 'unknown'}</p>`}
  </section>`
}

export function Aside(shared) {
  const { view } = shared
  return html`<aside>
    <${Chips} title="Workloads" entries=${view.workloads} isKnown=${view.knowsWorkloads} ...${shared} />
    <${Chips} title="Services" entries=${view.list('Service')} isKnown=${view.knows('Service')} ...${shared} />
    <${Activity} view=${view} />
  </aside>`
}
