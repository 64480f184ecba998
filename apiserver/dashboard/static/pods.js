// The pods of a node. They have the same markup at every size: fitting.js chooses the size, and the CSS draws it.

import { Component, html } from './lib/html.js'
import { colorOf, count, Namespace, namespaceFlag } from './objects.js'

const isOld = (pod, workload) => Boolean(pod.version && workload?.version && pod.version !== workload.version)

// Returns the suffix of a pod's name after its workload's name.
const suffixOf = (name, workload) => (workload && name.startsWith(`${workload.name}-`) ? name.split('-').at(-1) : '')

// `similar` is the number of broken pods in this list with the same workload and state; 0 if this is not the first.
function Pod({ id, pod, workload, isBroken, similar, emphasis }) {
  const old = isOld(pod, workload)
  const extras = [pod.restarts && count(pod.restarts, 'restart'), old && 'old version']
    .filter(Boolean)
    .map((extra) => `, ${extra}`)
    .join('')
  const end = suffixOf(pod.name, workload)
  const name = `${pod.name}${namespaceFlag(pod)}`
  return html`<li class=${isBroken ? `broken ${similar ? 'first' : ''}` : ''}>
    <button data-key=${id} tabindex="-1" style=${{ '--color': colorOf(pod.workload) }}
      title=${`${name}: ${pod.state}${extras}`} aria-label=${`pod ${name}, ${pod.state}${extras}`}
      class=${`pod ${pod.mark} ${old ? 'old' : ''} ${emphasis}`}>
      <span class="name">
        <b>${end ? workload.name : pod.name}</b> <span class="end">${end}</span>
        ${similar > 1 && html`<span class="similar">×${similar}</span>`}
        <${Namespace} of=${pod} />
      </span>
      <small>${pod.state}<span class="extras">${extras}</span></small>
    </button>
  </li>`
}

const isSame = (one, other) => other && Object.keys(one).every((field) => one[field] === other[field])

// Renders `pods`, which are {id, pod, workload, isBroken}, with the broken ones first.
// `highlighted` has the keys to highlight.
export class Pods extends Component {
  shouldComponentUpdate({ pods, highlighted }) {
    const { props } = this
    return (
      highlighted !== props.highlighted ||
      pods.length !== props.pods.length ||
      !pods.every((entry, n) => isSame(entry, props.pods[n]))
    )
  }

  render({ pods, highlighted }) {
    const groups = Map.groupBy(
      pods.filter(({ isBroken }) => isBroken),
      ({ pod }) => `${pod.workload} ${pod.state}`,
    )
    const firsts = [...groups.values()].map((group) => ({ ...group[0], similar: group.length }))
    const repeated = [...groups.values()].flatMap((group) => group.slice(1))
    const sorted = [...firsts, ...repeated, ...pods.filter(({ isBroken }) => !isBroken)]
    const renderPod = (entry) => {
      const emphasis = highlighted?.has(entry.id) ? 'highlighted' : 'dim'
      return html`<${Pod} key=${entry.id} ...${entry} emphasis=${highlighted ? emphasis : ''} />`
    }
    return html`<ul class="pods">${sorted.map(renderPod)}</ul>`
  }
}
