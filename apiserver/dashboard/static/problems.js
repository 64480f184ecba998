// The list of problems: one row each, which expands to the full message.
// apiserver/dashboard/problems.py has the fields.

import { html } from './lib/html.js'
import { count, namespaceFlag, namespaceOf } from './objects.js'

// The levels, most severe first. Each has its own shape and color in dashboard.css.
const LEVELS = {
  problem: { sign: '✕', total: (number) => count(number, 'problem') },
  warning: { sign: '!', total: (number) => count(number, 'warning') },
  unknown: { sign: '?', total: (number) => `${number} unknown` },
}
const MAX_LINKS = 4 // about one line; further objects are only counted

export const Icon = ({ level }) =>
  html`<span class=${`icon is-${level}`} aria-hidden="true">${LEVELS[level].sign}</span>`

// Shows a name such as "deployment/web -n shop" with the emphasis on "web".
function Name({ text }) {
  const [, kind, name, namespace] = text.match(/^([^/]*\/)?(\S*)(.*)$/)
  return html`${kind}<b>${name}</b>${namespace}`
}

function Links({ links }) {
  const renderLink = ({ key, name }) => html`<button data-key=${key}>${name}</button>`
  return html`<p class="links">${links.slice(0, MAX_LINKS).map(renderLink)}
    ${links.length > MAX_LINKS && `and ${links.length - MAX_LINKS} more`}</p>`
}

function Row({ problem: { level, objects, reason, detail, pods }, isSelected, onClick }) {
  const podLinks = pods
    .filter((key) => !objects.some((object) => object.key === key))
    .map((key) => ({ key, name: `pod/${key.split('/').at(-1)}${namespaceFlag({ namespace: namespaceOf(key) })}` }))
  const links = [...objects.filter(({ key }) => key), ...podLinks]
  return html`<li class=${`is-${level} ${isSelected ? 'selected' : ''}`}>
    <button class="row" aria-expanded=${String(isSelected)} onClick=${onClick}>
      <span role="img" aria-label=${level}><${Icon} level=${level} /></span>
      <span class="object">
        <${Name} text=${objects[0].name} />${objects.length > 1 && ` and ${objects.length - 1} more`}
      </span>
      <span class="reason">${reason}</span>
      <span class="detail">${detail}</span>
      <span class="total">${pods.length > 0 && count(pods.length, 'pod')}</span>
    </button>
    ${isSelected && html`<div class="rest"><p>${objects[0].text}</p><${Links} links=${links} /></div>`}
  </li>`
}

// `totals` counts the objects by level, including those that the server has omitted.
export function Problems({ problems: { rows, totals, omitted }, selected, onSelect }) {
  const toggle = (id, { parentNode }) =>
    onSelect(id === selected ? '' : id, () => parentNode?.scrollIntoView({ block: 'nearest' }))
  const renderRow = (row) => html`<${Row} key=${row.id} problem=${row} isSelected=${row.id === selected}
    onClick=${({ currentTarget }) => toggle(row.id, currentTarget)} />`
  const counts = Object.entries(LEVELS)
    .filter(([level]) => totals[level])
    .map(([level, { total }]) => total(totals[level]))
  return html`<section class="problems" aria-label="problems">
    <h2>${counts.join(' · ')}</h2>
    <ul>${rows.map(renderRow)}
      ${omitted > 0 && html`<li class="omitted">and ${omitted} more; <code>apiserver why</code> lists all</li>`}</ul>
  </section>`
}
