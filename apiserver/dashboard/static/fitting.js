// Chooses the largest size of pods at which all nodes and pods fit into the diagram without scrolling.

// The sizes, largest first, each with its maximum number of pods and nodes. dashboard.css describes them.
// `wide` replaces the number of pods if the window limits the diagram. On a phone, the page grows, so every size fits.
const SIZES = [
  { name: 'cards', pods: 16, nodes: 9 },
  { name: 'chips', pods: 80, wide: 300, nodes: 40 },
  { name: 'squares', pods: 300, nodes: Infinity },
  { name: 'grouped', pods: Infinity, nodes: Infinity },
  { name: 'tiny', pods: Infinity, nodes: Infinity },
]
const NARROW = matchMedia('(max-width: 900px)') // as in dashboard.css
const MAX_IN_ONE_ROW = 4
const ASPECT = 2 // the grid of nodes has about this many columns for each row

// Returns the number of columns that arranges the nodes in rows of equal length.
export const countColumns = (nodes) =>
  nodes <= MAX_IN_ONE_ROW ? Math.max(1, nodes) : Math.ceil(nodes / Math.round(Math.sqrt(nodes / ASPECT)))

// Sets `data-size` of the diagram. If no size fits, it also sets `data-scrolls`, which moves broken nodes to the top.
export function fit(picture, counts) {
  const area = picture.querySelector('.nodes')
  const { scrollTop } = area
  const isAllowed = ({ pods, wide = pods, nodes }) =>
    counts.pods <= (NARROW.matches ? pods : wide) && counts.nodes <= nodes
  const fits = SIZES.filter(isAllowed).some(({ name }) => {
    picture.dataset.size = name
    return area.scrollHeight <= area.clientHeight
  })
  picture.toggleAttribute('data-scrolls', !fits)
  area.scrollTop = scrollTop
}
