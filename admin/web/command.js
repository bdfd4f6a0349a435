// Renders shell commands with a copy button, alone or within advice.
import { el, muted } from './dom.js'
import { capitalize } from './format.js'

// topicFlag selects a topic, or one of its partitions. Only the sidecar quotes names: quoted is from its response.
export const topicFlag = (quoted, topic, partition) =>
  `--topic ${quoted.topics[topic]}${partition == null ? '' : ':' + partition}`

const spaced = nodes => nodes.flatMap((node, i) => i ? [' ', node] : [node])
const words = text => el('span', {}, ...spaced(text.split(' ').map(word => el('span', {}, word))))

// command renders a command. Lines break only between words, and not between a flag and its value if both fit.
export const command = text => el('div', { className: 'command' },
  el('code', {}, ...spaced(text.split(/(?<! --[\w-]+) | (?=--)/).map(words))),
  el('button', { type: 'button', onclick: copy }, 'Copy'))

// step renders a piece of advice: its text, its command if it has one, and what to fill in there.
export const step = s => !s.command ? [capitalize(s.text)] : [capitalize(s.text) + ':', command(s.command_line),
  ...(s.command.placeholders ?? []).map(p =>
    muted('div', 'Replace ', el('code', {}, p.name), ` with ${p.meaning}.`))]

async function copy({ target: button }) {
  const code = button.previousSibling
  try {
    await navigator.clipboard.writeText(code.textContent)
    button.textContent = 'Copied'
    setTimeout(() => { button.textContent = 'Copy' }, 2000)
  } catch { // no clipboard access: select the text for manual copying
    getSelection().selectAllChildren(code)
  }
}
