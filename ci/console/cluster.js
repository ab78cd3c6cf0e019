// The cluster that `cargo xtask reference` has started, and its command line.
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

export const cluster = JSON.parse(readFileSync(process.env.HOTFIRE_REFERENCE, 'utf8'));

/** Runs a command that must succeed, as the operator. */
export async function hotfire(args, input = '') {
  const result = promisify(execFile)(process.env.HOTFIRE, args);
  result.child.stdin.end(input);
  await result;
}

/** Repeats `attempt` until it returns a truthy value, and returns that value. */
export async function eventually(what, attempt) {
  for (let count = 0; count < 180; count += 1) {
    const result = await attempt();
    if (result) return result;
    await sleep(500);
  }
  throw new Error(`timed out waiting for ${what}`);
}
