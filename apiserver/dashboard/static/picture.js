// The diagram: the control plane around the API server, and the nodes with their pods. tables.js shows the same data.

import { Component, html } from './lib/html.js'
import { Crowd } from './crowd.js'

const STOPPED = { kill: 'killed', pause: 'paused' }
const HEALTHY = ['leader', 'follower', 'learner']
const MAX_NAMED_PODS = 8 // per node; if there are more, or many nodes, pods are squares without names
const MANY_NODES = 9
const CROWD = { nodes: 100, pods: 1000 } // if there are more of either, crowd.js draws them
const MAX_WAITING = 100
export const NODE_COMPONENTS = { kubelet: 'kubelet', proxy: 'kube-proxy', runtime: 'runtime' }
export const WORKLOADS = ['Deployment', 'StatefulSet', 'DaemonSet', 'Job', 'CronJob', 'ReplicaSet', 'ReplicationController']

// Pods of one workload have the same colour, whatever their names are.
export function hue(text) {
  let sum = 0
  for (const letter of text) sum = Math.imul(sum ^ letter.charCodeAt(0), 16777619) >>> 0
  return (sum >>> 7) % 360
}

// Returns a node's state, or nothing if it is Ready. `stopped` is "kill" or "pause" if it was stopped.
export const problemOf = ({ state }, stopped) => [state.replace(/^Ready,?/, ''), STOPPED[stopped]].filter(Boolean).join(', ')

const isOld = (pod, workload) => Boolean(pod.version && workload?.version && pod.version !== workload.version)

// Returns the suffix of a pod's name after its workload's name.
const endOf = (name, workload) => (workload && name.startsWith(`${workload.name}-`) ? name.split('-').at(-1) : '')

function Pod({ id, pod, workload, isNamed, isDim }) {
  const old = isOld(pod, workload)
  const notes = [pod.state, pod.restarts && `${pod.restarts} ${pod.restarts > 1 ? 'restarts' : 'restart'}`, old && 'old version'].filter(Boolean).join(', ')
  const end = endOf(pod.name, workload)
  return html`<li><button data-key=${id} tabindex="-1" style=${{ '--hue': hue(pod.workload) }} title=${`${pod.name}: ${notes}`} aria-label=${`pod ${pod.name}, ${notes}`}
    class=${`pod ${pod.mark} ${isNamed ? 'named' : ''} ${old ? 'old' : ''} ${isDim ? 'dim' : ''}`}>
    ${isNamed && html`<span>${end ? html`<b>${workload.name}</b> ${end}` : html`<b>${pod.name}</b>`}</span><small>${notes}</small>`}</button></li>`
}

// Re-renders only if its props have changed.
class Pods extends Component {
  shouldComponentUpdate({ pods, isNamed, lit }) {
    const { props } = this
    return isNamed !== props.isNamed || lit !== props.lit || pods.length !== props.pods.length
      || pods.some(([, pod, workload], n) => pod !== props.pods[n][1] || workload !== props.pods[n][2])
  }

  render({ pods, isNamed, lit }) {
    return html`<ul class="pods">${pods.map(([id, pod, workload]) =>
      html`<${Pod} key=${id} id=${id} pod=${pod} workload=${workload} isNamed=${isNamed} isDim=${lit && !lit.has(id)} />`)}</ul>`
  }
}

function Bar({ label, value, all }) {
  const percent = all ? Math.round((100 * value) / all) : 0
  return html`<span class="bar" title=${`Pods request ${percent} % of the ${label}`}>${label}<meter min="0" max="100" high="85" value=${percent}>${percent} %</meter></span>`
}

const sum = (pods, field) => pods.reduce((all, [, pod]) => all + pod[field], 0)

function NodeBox({ id, node, stopped, pods, isNamed, lit }) {
  const { name } = node
  const problem = problemOf(node, stopped)
  const devices = pods.flatMap(([, pod]) => pod.devices)
  return html`<section class=${`node ${problem ? 'lost' : ''}`} aria-label=${`node ${name}${problem && `, ${problem}`}, ${pods.length} pods`}>
    <h3><button data-key=${id}>${name}</button>${problem && html`<em>${problem}</em>`}
      <span class="bars"><${Bar} label="CPU" value=${sum(pods, 'cpu')} all=${node.cpu} /><${Bar} label="memory" value=${sum(pods, 'memory')} all=${node.memory} /></span></h3>
    <div class="agents">${Object.entries(NODE_COMPONENTS).map(([part, title]) =>
      html`<button class="part" data-key=${`${part}/${name}`} tabindex="-1" title=${title} aria-label=${`${title} of ${name}`}>${title}</button>`)}</div>
    ${devices.length > 0 && html`<p title=${devices.join(', ')}>${devices.length} ${devices.length > 1 ? 'devices' : 'device'} in use</p>`}
    <${Pods} pods=${pods} isNamed=${isNamed} lit=${lit} />
  </section>`
}

const Part = ({ part, title, stopped }) => html`<button class=${`part ${part}`} data-key=${part}>${title}${stopped && html` <em>${STOPPED[stopped]}</em>`}</button>`

function Store({ members = [] }) {
  return html`<div class="part store" data-key="store"><button>Store</button>
    <ul>${members.map(({ name, role }) => html`<li class=${`member ${HEALTHY.includes(role) ? role : 'lost'}`} key=${name}><button data-key=${name}>${name}</button> <span>${role}</span></li>`)}</ul>
  </div>`
}

// Renders the diagram. `change` is the change that is currently shown.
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

export class Picture extends Component {
  // Arrow keys go from pod to pod and from node to node, so that Tab need not pass thousands of pods.
  onKeyDown = (event) => {
    const step = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 }[event.key]
    if (!step || !event.target.dataset.key) return
    const selector = event.key === 'ArrowUp' || event.key === 'ArrowDown' ? '.node h3 button' : '.plane button, .node h3 button, .pod, .square'
    const places = [...event.currentTarget.querySelectorAll(selector)]
    const here = places.findLastIndex((each) => each === event.target || each.compareDocumentPosition(event.target) & Node.DOCUMENT_POSITION_FOLLOWING)
    places[here + step]?.focus()
    event.preventDefault()
  }

  render({ timeline, change, lit }) {
    const { store } = timeline
    const pods = timeline.list('Pod').map(([id, pod]) => [id, pod, timeline.find(pod.workload)])
    const byNode = Map.groupBy(pods, ([, pod]) => pod.node)
    const known = timeline.list('Node')
    // Users who may list pods but not nodes see only the node names.
    const nodes = known.length ? known : [...byNode.keys()].filter(Boolean).sort().map((name) => [`Node/${name}`, { name, state: 'Ready' }])
    const isMany = nodes.length > MANY_NODES
    const isCrowd = nodes.length > CROWD.nodes || pods.length > CROWD.pods
    const common = { isNamed: !isMany && pods.length <= MAX_NAMED_PODS * Math.max(1, nodes.length), lit }
    const waiting = byNode.get('') || []
    return html`<div class=${`picture ${isMany ? 'many' : ''}`} onKeyDown=${this.onKeyDown}>
      <${ControlPlane} store=${store} change=${change} />
      <div class="nodes">
        <section class=${`queue ${waiting.length ? '' : 'empty'}`} aria-label="pods without a node"><h3>No node yet</h3><${Pods} pods=${waiting.slice(0, MAX_WAITING)} ...${common} />
          ${waiting.length > MAX_WAITING && html`<p>and ${waiting.length - MAX_WAITING} more</p>`}</section>
        ${isCrowd ? html`<${Crowd} nodes=${nodes} byNode=${byNode} stopped=${store.stopped} lit=${lit} />`
          : nodes.map(([id, node]) => html`<${NodeBox} key=${id} id=${id} node=${node} stopped=${store.stopped?.[node.name]} pods=${byNode.get(node.name) || []} ...${common} />`)}
      </div>
    </div>`
  }
}
