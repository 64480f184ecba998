// The buttons of the detail view (apiserver/dashboard/actions.py), and the question before an irreversible action.

import { Component, createRef, html } from './lib/html.js'

// A button that stays in place and keeps the focus while it is disabled. It ignores the second half of a double click
// that began elsewhere, such as on the object whose dialog has just opened under the pointer.
export class ActionButton extends Component {
  onClick = ({ detail: clicks }) => {
    if (clicks <= 1) this.hasBegunHere = true
    if (this.hasBegunHere && !this.props.isDisabled) this.props.onClick()
  }

  render({ isDisabled, isDangerous, children }) {
    return html`<button class=${isDangerous ? 'danger' : ''} aria-disabled=${String(Boolean(isDisabled))}
      onClick=${this.onClick} onMouseLeave=${() => Object.assign(this, { hasBegunHere: false })}>${children}</button>`
  }
}

// Cancel comes first, so it has the focus: a second Enter does not confirm.
class Confirmation extends Component {
  dialog = createRef()

  componentDidMount() {
    this.dialog.current.showModal()
  }

  render({ action, title, isPast, onAnswer }) {
    return html`<dialog role="alertdialog" class="question" aria-labelledby="question"
      ref=${this.dialog}
      onClose=${({ target }) => onAnswer(target.returnValue === 'yes')}>
      <h2 id="question">${action.label} ${title}?</h2>
      <p>${action.warning}</p>
      <code>${action.command}</code>
      ${isPast && html`<p class="verdict">The dashboard now shows the past, in which nothing can be changed.</p>`}
      <p class="sections">
        <button onClick=${() => this.dialog.current.close()}>Cancel</button>
        <${ActionButton} isDangerous isDisabled=${isPast}
          onClick=${() => this.dialog.current.close('yes')}>${action.label}<//>
      </p>
    </dialog>`
  }
}

// `onRun` gets the action, and the UID that the object had when the user clicked.
export class Actions extends Component {
  choose(action) {
    const { uid, onRun } = this.props
    if (action.warning) this.setState({ asked: { action, uid } })
    else onRun(action, uid)
  }

  answer = (isConfirmed) => {
    const { action, uid } = this.state.asked
    this.setState({ asked: null })
    if (isConfirmed) this.props.onRun(action, uid)
  }

  render({ actions, title, isPast, isBusy }, { asked }) {
    const renderAction = (action) => html`<li key=${action.label}>
      <${ActionButton} isDisabled=${isPast || isBusy || action.isDisabled} isDangerous=${Boolean(action.warning)}
        onClick=${() => this.choose(action)}>${action.label}<//>
      <code title=${action.command}>${action.command}</code>
    </li>`
    const question = { action: asked?.action, title, isPast, onAnswer: this.answer }
    return html`${actions.length > 0 && html`<ul class="actions">${actions.map(renderAction)}</ul>`}
      ${asked && html`<${Confirmation} ...${question} />`}`
  }
}
