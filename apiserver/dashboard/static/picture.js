// The diagram: the control plane around the API server, and the nodes with their pods. tables.js has the same data.

import { Crowd } from './crowd.js'
import { countColumns, fit } from './fitting.js'
import { Component, createRef, html } from './lib/html.js'
import { classOfNode, count, NODE_COMPONENTS, STOPPED } from './objects.js'
import { Pods } from './pods.js'

const NOT_LOST = ['leader', 'follower', 'learner', 'unknown']
const MANY_NODES = 9 // if there are more, nodes are drawn without labels on their bars and components
const CROWD = { nodes: 100, pods: 1000 } // if there are more of either, crowd.js draws them
const MAX_WAITING = 100 // further pods without a node are only counted, so that the nodes stay in view
const STEPS = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 }

function Bar({ label, value, all }) {
  const percent = all ? Math.round((100 * value) / all) : 0
  return html`<span class="bar" title=${`Pods request ${percent} % of the ${label}`}>
    ${label}<meter min="0" max="100" high="85" value=${percent}>${percent} %</meter>
  </span>`
}

// `pods` are the [key, pod] pairs of all namespaces, because all of them use the node.
function Bars({ node, pods }) {
  const sum = (field) => pods.reduce((all, [, pod]) => all + pod[field], 0)
  return html`<span class="bars">
    <${Bar} label="CPU" value=${sum('cpu')} all=${node.cpu} />
    <${Bar} label="memory" value=${sum('memory')} all=${node.memory} />
  </span>`
}

// `allPods` is null if the dashboard cannot see the pods of all namespaces.
function NodeBox({ id, node, pods, allPods, highlighted }) {
  const { name, outage, isCordoned } = node
  const devices = pods.flatMap(({ pod }) => pod.devices)
  const label = [`node ${name}`, outage, isCordoned && 'cordoned', `${pods.length} pods`].filter(Boolean).join(', ')
  const renderAgent = ([part, title]) => html`<button class="part" data-key=${`${part}/${name}`} title=${title}
    aria-label=${`${title} of ${name}`}>${title}</button>`
  const cordon = 'SchedulingDisabled: it keeps its pods, but gets no new ones'
  return html`<section class=${`node ${classOfNode(outage, isCordoned)}`} aria-label=${label}>
    <h3><button data-key=${id} title=${name}>${name}</button>${outage && html`<em>${outage}</em>`}
      ${isCordoned && html`<span class="cordon" title=${cordon}>cordoned</span>`}
      ${allPods && node.cpu > 0 && html`<${Bars} node=${node} pods=${allPods} />`}</h3>
    <div class="agents">${Object.entries(NODE_COMPONENTS).map(renderAgent)}</div>
    ${devices.length > 0 && html`<p title=${devices.join(', ')}>${count(devices.length, 'device')} in use</p>`}
    <${Pods} pods=${pods} highlighted=${highlighted} />
  </section>`
}

const Part = ({ part, title, stopped }) => html`<button class=${`part ${part}`} data-key=${part}>
  ${title}${stopped && html` <em>${STOPPED[stopped]}</em>`}
</button>`

function Store({ members = [] }) {
  const renderMember = ({ name, role }) => html`<li key=${name}
    class=${`member ${NOT_LOST.includes(role) ? role : 'lost'}`}>
    <button data-key=${name}>${name}</button> <span>${role}</span>
  </li>`
  return html`<div class="part store" data-key="store">
    <button>Store</button><ul>${members.map(renderMember)}</ul>
  </div>`
}

// Renders the control plane. `change` is the change that is currently shown.
export function ControlPlane({ store: { members, stopped = {} }, change }) {
  const passing =
    change && html`<em>${change.actor}</em> ${change.verb} <b>${change.object}</b> <i>${change.detail}</i>`
  return html`<section class="plane" aria-label="control plane">
    <${Part} part="client" title="You" />
    <${Store} members=${members} />
    <${Part} part="scheduler" title="Scheduler" stopped=${stopped.scheduler} />
    <${Part} part="controllers" title="Controllers" stopped=${stopped.controllers} />
    <${Part} part="cloud-controllers" title="Cloud controllers" stopped=${stopped.controllers} />
    <${Part} part="cloud" title="Cloud" />
    <div class="part server" data-key="server"><button>API server</button>
      <p class="passing" aria-live="polite">
        <span>${passing || 'Everybody talks to the API server, and to nobody else.'}</span>
      </p>
    </div>
  </section>`
}

function Queue({ pods, highlighted }) {
  return html`<section class=${`queue ${pods.length ? '' : 'empty'}`} aria-label="pods without a node">
    <h3>No node yet</h3>
    <${Pods} pods=${pods.slice(0, MAX_WAITING)} highlighted=${highlighted} />
    ${pods.length > MAX_WAITING && html`<p>and ${pods.length - MAX_WAITING} more</p>`}
  </section>`
}

function Grid({ view, nodes, byNode, highlighted }) {
  const seesAllPods = view.knows('Pod') && !view.timeline.scope
  const allByNode = Map.groupBy(view.timeline.list('Pod'), ([, pod]) => pod.node)
  const renderNode = ([id, node]) => html`<${NodeBox} key=${id} id=${id} node=${node} highlighted=${highlighted}
    pods=${byNode.get(node.name) || []}
    allPods=${seesAllPods ? allByNode.get(node.name) || [] : null} />`
  return html`<div class="grid" style=${{ '--columns': countColumns(nodes.length) }}>${nodes.map(renderNode)}</div>`
}

// Renders the diagram. `affected` has the keys of the pods that belong to a problem, and `highlighted` those to
// highlight.
export class Picture extends Component {
  element = createRef()
  resizes = new ResizeObserver(() => fit(this.element.current, this.counts))

  componentDidMount() {
    this.resizes.observe(this.element.current)
  }

  componentDidUpdate() {
    fit(this.element.current, this.counts)
  }

  componentWillUnmount() {
    this.resizes.disconnect()
  }

  // Arrow keys go from pod to pod and from node to node, so that Tab need not pass thousands of pods.
  onKeyDown = (event) => {
    const { key, target, currentTarget } = event
    if (!STEPS[key]) return
    const nodes = '.node h3 button, .square'
    const selector = key === 'ArrowUp' || key === 'ArrowDown' ? nodes : `.plane button, ${nodes}, button.pod`
    const places = [...currentTarget.querySelectorAll(selector)]
    const precedes = (place) => place.compareDocumentPosition(target) & Node.DOCUMENT_POSITION_FOLLOWING
    const next =
      STEPS[key] > 0 ? places.find((place) => place !== target && !precedes(place)) : places.findLast(precedes)
    next?.focus()
    event.preventDefault()
  }

  render({ view, affected, highlighted }) {
    const { timeline, store } = view
    const pods = view.list('Pod').map(([id, pod]) => {
      const isBroken = pod.mark === 'problem' || (pod.mark !== 'ready' && affected.has(id))
      return { id, pod, workload: timeline.find(pod.workload), isBroken }
    })
    const byNode = Map.groupBy(pods, ({ pod }) => pod.node)
    // Pods outlive a deleted Node for a while. Users who may list pods but not nodes see only the node names.
    const unknown = [...byNode.keys()].filter((name) => name && !timeline.find(`Node/${name}`)).sort()
    const outage = view.knows('Node') ? 'NotFound' : ''
    const nodes = [...view.list('Node'), ...unknown.map((name) => [`Node/${name}`, { name, outage }])]
    const Nodes = nodes.length > CROWD.nodes || pods.length > CROWD.pods ? Crowd : Grid
    const change = timeline.changes.findLast(({ key }, n) => n < timeline.position && view.includes(key))
    this.counts = { pods: pods.length, nodes: nodes.length }
    return html`<div class=${`picture ${nodes.length > MANY_NODES ? 'many' : ''}`} ref=${this.element}
      onKeyDown=${this.onKeyDown}>
      <${ControlPlane} store=${store} change=${change} />
      <div class="nodes">
        <${Queue} pods=${byNode.get('') || []} highlighted=${highlighted} />
        <${Nodes} view=${view} nodes=${nodes} byNode=${byNode} highlighted=${highlighted} />
      </div>
    </div>`
  }
}
