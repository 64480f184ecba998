// The diagram: the control plane around the API server, and the nodes with their pods. tables.js shows the same data.

import { Component, html } from './lib/html.js'
import { Crowd } from './crowd.js'
import { countColumns, fit } from './fitting.js'
import { NODE_COMPONENTS, outageOf, STOPPED } from './objects.js'
import { Pods } from './pods.js'

const HEALTHY = ['leader', 'follower', 'learner']
const MANY_NODES = 9 // if there are more, nodes are drawn without labels on their bars and components
const CROWD = { nodes: 100, pods: 1000 } // if there are more of either, crowd.js draws them
const MAX_WAITING = 100 // further pods without a node are only counted, so that the nodes stay in view

function Bar({ label, value, all }) {
  const percent = all ? Math.round((100 * value) / all) : 0
  return html`<span class="bar" title=${`Pods request ${percent} % of the ${label}`}>${label}<meter min="0" max="100" high="85" value=${percent}>${percent} %</meter></span>`
}

const sum = (pods, field) => pods.reduce((all, { pod }) => all + pod[field], 0)

function NodeBox({ id, node, stopped, pods, highlighted }) {
  const { name, isCordoned } = node
  const outage = outageOf(node, stopped)
  const devices = pods.flatMap(({ pod }) => pod.devices)
  const label = [`node ${name}`, outage, isCordoned && 'cordoned', `${pods.length} pods`].filter(Boolean).join(', ')
  return html`<section class=${`node ${outage ? 'lost' : isCordoned ? 'cordoned' : ''}`} aria-label=${label}>
    <h3><button data-key=${id} title=${name}>${name}</button>${outage && html`<em>${outage}</em>`}
      ${isCordoned && html`<span class="cordon" title="SchedulingDisabled: it keeps its pods, but gets no new ones">cordoned</span>`}
      <span class="bars"><${Bar} label="CPU" value=${sum(pods, 'cpu')} all=${node.cpu} /><${Bar} label="memory" value=${sum(pods, 'memory')} all=${node.memory} /></span></h3>
    <div class="agents">${Object.entries(NODE_COMPONENTS).map(([part, title]) =>
      html`<button class="part" data-key=${`${part}/${name}`} tabindex="-1" title=${title} aria-label=${`${title} of ${name}`}>${title}</button>`)}</div>
    ${devices.length > 0 && html`<p title=${devices.join(', ')}>${devices.length} ${devices.length > 1 ? 'devices' : 'device'} in use</p>`}
    <${Pods} pods=${pods} highlighted=${highlighted} />
  </section>`
}

const Part = ({ part, title, stopped }) => html`<button class=${`part ${part}`} data-key=${part}>${title}${stopped && html` <em>${STOPPED[stopped]}</em>`}</button>`

function Store({ members = [] }) {
  return html`<div class="part store" data-key="store"><button>Store</button>
    <ul>${members.map(({ name, role }) => html`<li class=${`member ${HEALTHY.includes(role) ? role : 'lost'}`} key=${name}><button data-key=${name}>${name}</button> <span>${role}</span></li>`)}</ul>
  </div>`
}

// Renders the control plane. `change` is the change that is currently shown.
function ControlPlane({ store: { members, stopped = {} }, change }) {
  return html`<section class="plane" aria-label="control plane">
    <${Part} part="client" title="You" />
    <${Store} members=${members} />
    <${Part} part="scheduler" title="Scheduler" stopped=${stopped.scheduler} />
    <${Part} part="controllers" title="Controllers" stopped=${stopped.controllers} />
    <${Part} part="cloud-controllers" title="Cloud controllers" />
    <${Part} part="cloud" title="Cloud" />
    <div class="part server" data-key="server"><button>API server</button>
      <p class="passing" aria-live="polite"><span>${change
        ? html`<em>${change.actor}</em> ${change.verb} <b>${change.object}</b> <i>${change.detail}</i>`
        : 'Everybody talks to the API server, and to nobody else.'}</span></p>
    </div>
  </section>`
}

// Renders the diagram. `affected` has the keys of the pods that belong to a problem, and `highlighted` those to highlight.
export class Picture extends Component {
  resizes = new ResizeObserver(() => fit(this.element, this.counts))

  componentDidMount() {
    this.resizes.observe(this.element)
  }

  componentDidUpdate() {
    fit(this.element, this.counts)
  }

  componentWillUnmount() {
    this.resizes.disconnect()
  }

  keepElement = (element) => (this.element = element)

  // Arrow keys go from pod to pod and from node to node, so that Tab need not pass thousands of pods.
  onKeyDown = (event) => {
    const step = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 }[event.key]
    if (!step || !event.target.dataset.key) return
    const selector = event.key === 'ArrowUp' || event.key === 'ArrowDown' ? '.node h3 button' : '.plane button, .node h3 button, .pod, .square'
    const places = [...event.currentTarget.querySelectorAll(selector)]
    const here = places.findLastIndex((place) => place === event.target || place.compareDocumentPosition(event.target) & Node.DOCUMENT_POSITION_FOLLOWING)
    places[here + step]?.focus()
    event.preventDefault()
  }

  render({ timeline, change, affected, highlighted }) {
    const { store } = timeline
    const pods = timeline.list('Pod').map(([id, pod]) =>
      ({ id, pod, workload: timeline.find(pod.workload), isBroken: pod.mark === 'problem' || (pod.mark !== 'ready' && affected.has(id)) }))
    const byNode = Map.groupBy(pods, ({ pod }) => pod.node)
    const known = timeline.list('Node')
    // Pods outlive a deleted Node for a while. Users who may list pods but not nodes see only the node names.
    const unknown = [...byNode.keys()].filter((name) => name && !timeline.find(`Node/${name}`)).sort()
    const nodes = [...known, ...unknown.map((name) => [`Node/${name}`, { name, outage: known.length ? 'NotFound' : '' }])]
    const isCrowd = nodes.length > CROWD.nodes || pods.length > CROWD.pods
    const waiting = byNode.get('') || []
    this.counts = { pods: pods.length, nodes: nodes.length }
    return html`<div class=${`picture ${nodes.length > MANY_NODES ? 'many' : ''}`} ref=${this.keepElement} onKeyDown=${this.onKeyDown}>
      <${ControlPlane} store=${store} change=${change} />
      <div class="nodes">
        <section class=${`queue ${waiting.length ? '' : 'empty'}`} aria-label="pods without a node"><h3>No node yet</h3><${Pods} pods=${waiting.slice(0, MAX_WAITING)} highlighted=${highlighted} />
          ${waiting.length > MAX_WAITING && html`<p>and ${waiting.length - MAX_WAITING} more</p>`}</section>
        ${isCrowd ? html`<${Crowd} nodes=${nodes} byNode=${byNode} stopped=${store.stopped} highlighted=${highlighted} />`
          : html`<div class="grid" style=${{ '--columns': countColumns(nodes.length) }}>${nodes.map(([id, node]) =>
            html`<${NodeBox} key=${id} id=${id} node=${node} stopped=${store.stopped?.[node.name]} pods=${byNode.get(node.name) || []} highlighted=${highlighted} />`)}</div>`}
      </div>
    </div>`
  }
}
