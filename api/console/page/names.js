// The names under which the console shows plans and their steps. The API has only their kinds, and what a kind of step
// does depends on the plan: "remove" drops tables and columns in a schema change, and slots when a node is dropped.

// planName names a plan or a run, to follow "the".
export function planName(p) {
  return {
    recovery: `recovery after the loss of ${p.node}`, rejoin: `rejoin of ${p.node}`, readmit: `readmission of ${p.node}`, rebuild: `rebuild of ${p.node}`,
    add: `addition of ${p.node}`, drop: `removal of ${p.node}`, schema: `schema change from ${p.node}`, relay: `relay of changes from ${p.node}`,
    link: aboutDuplicates(p) ? 'resolution of duplicate rows' : `repair of the link ${linkOf(p)}`,
  }[p.kind] || `${p.kind} of ${p.node}`;
}

// activity says what a running plan is doing.
export function activity(p) {
  return {
    recovery: `Healing the loss of ${p.node}`, rejoin: `Taking ${p.node} back`, readmit: `Readmitting ${p.node}`, rebuild: `Rebuilding ${p.node}`,
    add: `Adding ${p.node}`, drop: `Removing ${p.node}`, schema: `Applying a schema change from ${p.node}`, relay: `Relaying changes from ${p.node}`,
    link: 'Restoring replication',
  }[p.kind] || capital(planName(p));
}

// aboutDuplicates reports whether a run of kind link resolves duplicates that have stopped no link.
export const aboutDuplicates = (run) => run.kind === 'link' && (run.incarnation || '').startsWith('duplicates');

// linkOf names the first link that a run of kind link heals. Its incarnation reads "CAUSE from PROVIDER at LSN".
export function linkOf(run) {
  const provider = /^\w+ from (\S+) at /.exec(run.incarnation || '')?.[1];
  return provider ? `${provider} → ${run.node}` : `to ${run.node}`;
}

export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const count = (n, one) => `${n} ${one}${n === 1 ? '' : 's'}`;

// In the names of steps, NODE and TARGET stand for the step's fields.
const anyPlan = {
  fence: 'fence on NODE', observe: 'find the gaps', clone: 'copy the slot for TARGET', advance: 'advance the slot for TARGET',
  subscribe: 'replay NODE → TARGET', rows: 'copy rows NODE → TARGET', verify: 'compare rows', release: 'clean up',
  check: 'check preconditions', unfence: 'lift the fence on NODE', drain: 'wait for replication with NODE', compare: 'compare and repair rows',
  bar: 'keep NODE out meanwhile', stop: 'stop subscriptions on NODE', reserve: 'advance sequences', sequences: 'advance sequences',
  survey: 'find differences', join: 'subscribe NODE to the others', back: 'subscribe the others to NODE', clear: 'empty the tables of NODE',
  schema: 'create tables on NODE', slots: 'create slots', copy: 'copy rows to NODE', catch_up: 'wait for replication',
  protect: 'create recovery slots', remove: 'clean up on NODE', settle: 'resolve duplicates', values: 'copy column values',
  build: 'build indexes on NODE', confirm: 'prepare the slot on NODE', hand_over: 'resume NODE → TARGET',
};
const byPlan = {
  schema: { reserve: 'set up new sequences', schema: 'run DDL on NODE', copy: 'replicate new tables', remove: 'drop old objects on NODE' },
  drop: { remove: 'drop slots and subscriptions on NODE' },
  relay: { fence: 'take over NODE → TARGET', subscribe: 'relay NODE → TARGET' },
};

// stepName names a step of a plan of the given kind, which may be unknown.
export function stepName(planKind, step) {
  const name = byPlan[planKind]?.[step.kind] || anyPlan[step.kind] || `${step.kind} NODE`;
  return name.replace(/NODE|TARGET/g, (field) => step[field.toLowerCase()] || '').trim();
}
