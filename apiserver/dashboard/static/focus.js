// Keeps the keyboard's place. If the focused element disappears, a browser starts again at the top of the page.

// The nearest container that remains takes the focus. A neighbor would be dangerous: the next Enter would press it.
export function keepFocus() {
  let inPage = [] // the element that last had the focus outside a dialog, and its ancestors
  let inDialog = []
  document.addEventListener('focusin', (event) => {
    const path = event.composedPath().filter((node) => node instanceof HTMLElement && node.closest('body > *'))
    inDialog = event.target.closest('dialog') ? path : []
    if (inDialog.length === 0) inPage = path
  })
  new MutationObserver(() => {
    const places = [...inDialog, ...inPage]
    if (document.activeElement !== document.body || places[0]?.isConnected) return
    const place = places.find((element) => element.isConnected && element.checkVisibility())
    if (!place) return
    if (place.tabIndex < 0) place.tabIndex = -1
    place.focus({ preventScroll: true })
  }).observe(document.body, { childList: true, subtree: true })
}
