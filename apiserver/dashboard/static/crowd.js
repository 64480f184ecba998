// The nodes of a large cluster, by zone. Each is one square, filled with the colors of its pods.

import { Component, html } from './lib/html.js'
import { classOfNode, count } from './objects.js'

// By a pod's `mark`. Other pods are done or terminating.
const LEGEND = { ready: 'ready', waiting: 'waiting', problem: 'failing' }

// Re-renders only if its props have changed.
class Square extends Component {
  shouldComponentUpdate(next) {
    return Object.keys(next).some((name) => next[name] !== this.props[name])
  }

  // `full` is the number of pods that fills a square.
  render({ id, name, outage, isCordoned, isDim, isFirst, full, pods, ready, waiting, failing }) {
    const notes = [
      outage,
      isCordoned && 'cordoned',
      count(pods, 'pod'),
      waiting && `${waiting} waiting`,
      failing && `${failing} failing`,
    ]
      .filter(Boolean)
      .join(', ')
    const [first, second, third, top] = [failing, failing + waiting, failing + waiting + ready, pods].map(
      (each) => `${Math.round((100 * each) / full)}%`,
    )
    return html`<button class=${`square ${classOfNode(outage, isCordoned)} ${isDim ? 'dim' : ''}`} data-key=${id}
      tabindex=${isFirst ? 0 : -1} title=${`${name}: ${notes}`} aria-label=${`node ${name}, ${notes}`}
      style=${{ '--failing': first, '--waiting-to': second, '--ready-to': third, '--top': top }}></button>`
  }
}

function Zone({ name, squares, full }) {
  const lost = squares.filter(({ outage }) => outage).length
  const pods = squares.reduce((all, square) => all + square.pods, 0)
  const renderSquare = (square, n) => html`<${Square} key=${square.id} full=${full} isFirst=${n === 0} ...${square} />`
  return html`<section aria-label=${`zone ${name || 'without a name'}`}>
    <h3>${name || 'Nodes'} <span>${count(squares.length, 'node')}, ${count(pods, 'pod')}</span>
      ${lost > 0 && html` <em>${lost} not ready</em>`}</h3>
    <div class="squares">${squares.map(renderSquare)}</div>
  </section>`
}

export function Crowd({ nodes, byNode, highlighted }) {
  const squares = nodes.map(([id, { name, zone = '', ...node }]) => {
    const pods = byNode.get(name) || []
    const marks = { ready: 0, waiting: 0, problem: 0 }
    for (const { pod } of pods) marks[pod.mark] += 1
    const { ready, waiting, problem: failing } = marks
    return {
      id,
      name,
      zone,
      outage: node.outage,
      isCordoned: node.isCordoned,
      isDim: Boolean(highlighted) && !pods.some((pod) => highlighted.has(pod.id)),
      pods: pods.length,
      ready,
      waiting,
      failing,
    }
  })
  const full = Math.max(1, ...squares.map(({ pods }) => pods))
  const zones = [...Map.groupBy(squares, ({ zone }) => zone)].sort()
  const size = Math.min(4, Math.max(0.75, 30 / Math.sqrt(nodes.length)))
  const legend = Object.entries(LEGEND).map(([mark, text]) => html`<span class=${`pod ${mark}`}></span> ${text}`)
  return html`<div class="crowd" style=${{ '--size': `${size}rem` }}>
    <p class="legend">Each square is a node, filled with its pods: ${legend}. A full one has ${count(full, 'pod')}.</p>
    ${zones.map(([zone, own]) => html`<${Zone} key=${zone} name=${zone} squares=${own} full=${full} />`)}
  </div>`
}
