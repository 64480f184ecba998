// What all views share: the kinds of objects, their colors and their labels.

import { html } from './lib/html.js'

export const NODE_COMPONENTS = { kubelet: 'kubelet', proxy: 'kube-proxy', runtime: 'runtime' }
export const WORKLOADS = [
  'Deployment',
  'StatefulSet',
  'DaemonSet',
  'Job',
  'CronJob',
  'ReplicaSet',
  'ReplicationController',
]
export const STOPPED = { kill: 'killed', pause: 'paused' }
const HUES = { first: 185, count: 135 } // from cyan to magenta, because red, amber and green are states

const { format } = new Intl.NumberFormat('en')
export const count = (number, what) => `${format(number)} ${what}${number === 1 ? '' : 's'}`

// A key is KIND/NAMESPACE/NAME or KIND/NAME (apiserver/dashboard/kinds.py).
export const kindOf = (key) => key.slice(0, key.indexOf('/'))

export function namespaceOf(key) {
  const parts = key.split('/')
  return parts.length > 2 ? parts[1] : ''
}

// What follows a name, as in kubectl's " -n shop". As there, the namespace "default" goes without saying.
export const namespaceFlag = ({ namespace }) => (namespace && namespace !== 'default' ? ` -n ${namespace}` : '')
export const Namespace = ({ of }) => namespaceFlag(of) && html`<span class="namespace">${namespaceFlag(of)}</span>`

// Pods of one workload have the same color, whatever their names are.
export function colorOf(workload) {
  let sum = 0
  for (const letter of workload) sum = Math.imul(sum ^ letter.charCodeAt(0), 16777619) >>> 0
  return `hsl(${HUES.first + ((sum >>> 7) % HUES.count)} 60% ${[38, 53, 68][(sum >>> 20) % 3]}%)`
}

export function classOfNode(outage, isCordoned) {
  if (outage) return 'lost'
  return isCordoned ? 'cordoned' : ''
}
