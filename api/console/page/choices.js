// What waits for an operator, each with its command and, where the agents take an order for it, a button.

import { el, tag, ago } from './dom.js';
import { read } from './agent.js';
import { offer, offerAfter } from './steering.js';
import { capital, count, planName, stepName } from './names.js';

export const remedy = (text) => text && el('p', { class: 'remedy' }, el('span', { class: 'faint' }, 'What to do: '), el('code', {}, text));

const card = (tone, title, body, buttons) => el('article', { class: 'refusal ' + tone }, el('h3', {}, title), body,
  buttons.some(Boolean) && el('p', { class: 'buttons' }, buttons));

// review reads a plan, and returns the order for exactly the one that it shows.
async function review(id) {
  const p = ((await read('/v1/plan')).plans || []).find((x) => x.id === id);
  if (!p) throw new Error('This plan no longer waits.');
  return {
    verb: 'approve', request: { recovery: p.id, plan: p.shape }, title: `Approve the ${planName(p)}?`, button: 'Approve this plan',
    body: [
      el('p', { class: 'faint' }, `Plan ${p.shape}, with ${p.survivors.join(', ')}.`),
      p.lanes.map((l) => el('p', {}, `${l.target} gets what it lacks from ${l.source}${l.rows ? ', as rows' : ''}.`)),
      (p.left_out || []).length > 0 && el('p', { class: 'problem' }, `Left out: ${p.left_out.map((x) => x.node).join(', ')}.`),
      el('ol', { class: 'plan', tabindex: 0, 'aria-label': 'Steps' }, p.steps.map((x) => el('li', {},
        el('strong', {}, stepName(p.kind, x)),
        p.kind === 'schema' && ['schema', 'build', 'remove'].includes(x.kind) ? el('pre', {}, x.then.replaceAll('\n       ', '\n')) : el('p', {}, x.then)))),
      el('p', {}, 'Only this plan is approved. If it changes, the new one waits for another approval.'),
    ],
  };
}

// label says what a refusal means to an operator, in the words of healer status.
const label = (r) => ({
  duplicate_undecided: 'needs your decision', choice_needed: 'needs your decision', mode_advise: 'needs your approval', duplicate_key: r.wait && 'in progress',
})[r.reason] || 'refused';

function refusal(r, steers) {
  const waits = r.reason === 'mode_advise', tone = r.wait ? 'warn' : 'bad';
  return card(tone, [`${r.subject}: ${label(r)} `, tag(r.reason, tone)], [el('p', {}, r.why), remedy(r.remedy)], [
    steers && r.recovery && waits && offerAfter('approve ' + r.recovery, 'Review the plan…', () => review(r.recovery)),
    steers && r.recovery && r.reason === 'cancelled' && offer('ack', { recovery: r.recovery }, `Heal ${r.subject} after all`),
  ]);
}

function held(h, steers) {
  return card('bad', ['A repair is held ', tag('repair_held', 'bad'), ' ', ago(h.since)], [el('p', {}, h.why), remedy(h.remedy)], [
    steers && offerAfter('repair ' + h.id, 'Approve the repair…', () => ({
      verb: 'approve', request: { repair: h.id }, title: 'Approve this repair?', button: 'Approve the repair',
      body: [el('p', {}, h.why), remedy(h.remedy), el('p', {}, 'The repair goes on. What it replaces is saved for healer repairs undo.')],
    })),
  ]);
}

// word quotes a name for the shell.
const word = (text) => (/^[\w.-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

// duplicates shows the questions that one choice answers. all are those of every choice.
function duplicates(c, all, steers) {
  const own = all.filter((r) => r.choice.id === c.id), answered = c.table ? own : all;
  const list = (shown, total) => el('ul', { class: 'reasons' }, [...new Set(shown.map((r) => r.why))].map((why) => el('li', {}, why)),
    total > shown.length && el('li', {}, `and ${total - shown.length} more`));
  const keep = (node) => () => ({
    verb: 'keep', request: { node, choice: c.id }, title: `Keep the rows of ${node} in ${c.table || 'all tables'}?`, button: `Keep the rows of ${node}`,
    body: [
      el('div', { class: 'plan', tabindex: 0 }, list(answered, c.table ? c.questions : 0)),
      el('p', {}, `Of each two rows, that of ${node} stays on all nodes, and gets the rows that reference the other. The other is saved for healer repairs undo.`),
      !c.table && el('p', {}, 'That also applies to further duplicates that wait behind the stopped links.'),
      el('p', {}, 'To see the values, and what would happen: ', el('code', {}, `healer link heal --keep ${word(node)}${c.table ? ' --table ' + word(c.table) : ''} --dry-run --show-values`)),
    ],
  });
  return card('bad', [c.table ? `${count(c.questions, 'duplicate')} in ${c.table} ` : 'A duplicate has stopped replication ', tag(own[0].reason, 'bad')],
    [list(own.slice(0, 3), c.table ? c.questions : own.length), remedy(own[0].remedy)],
    c.nodes.map((node) => steers && offerAfter(`keep ${c.id} ${node}`, `Keep the rows of ${node}…`, keep(node))));
}

function failure(s, steers) {
  const l = s.last;
  if (!l || !['failed', 'incomplete'].includes(l.state) || s.current) return null;
  return card(l.state === 'failed' ? 'bad' : 'warn', [`${capital(planName(l))}: ${l.state} `, ago(l.started)], [el('p', {}, l.error || ''), remedy(l.hint)],
    [steers && l.state === 'failed' && offer('ack', { recovery: l.id }, 'The cause is fixed: try again')]);
}

// waiting returns a card for each thing that waits, those that pass by themselves last.
export function waiting(s) {
  const steers = (s.steer_by || []).length > 0, questions = s.refusals.filter((r) => r.choice), others = s.refusals.filter((r) => !r.choice);
  const passes = (r) => r.wait && r.reason !== 'mode_advise';
  return [
    [...new Map(questions.map((r) => [r.choice.id, r.choice])).values()].map((c) => duplicates(c, questions, steers)),
    (s.held_repairs || []).map((h) => held(h, steers)),
    others.filter((r) => !passes(r)).map((r) => refusal(r, steers)), failure(s, steers), others.filter(passes).map((r) => refusal(r, steers)),
  ];
}

// otherReasons lists the reasons of the state that have no card, with the remedies that the status has for them.
export function otherReasons(s) {
  const carded = (reason) => s.refusals.some((r) => reason.startsWith(`${r.subject}: `) && reason.endsWith(`(${r.reason}): ${r.why}`))
    || (s.held_repairs || []).some((h) => reason === `repair_held: ${h.why}: ${h.remedy}`);
  const causes = [...s.nodes.flatMap((n) => n.findings || []), ...(s.agent_findings || []), ...(s.links || []).map((l) => l.cause || {})].filter((c) => c.detail && c.remedy);
  const reasons = s.reasons.filter((r) => !carded(r));
  return reasons.length > 0 && el('ul', { class: 'reasons' }, reasons.map((r) => el('li', {}, r,
    remedy(causes.find((c) => r.includes(c.detail) && !r.includes(c.remedy))?.remedy))));
}
