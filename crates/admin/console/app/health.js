// The findings of the health check, for the banner on every page.

import { request, server } from "./api.js";
import { h, poll } from "./dom.js";
import { counted } from "./format.js";
import { messageOf, withCode } from "./widgets.js";

const INTERVAL_MS = 5000;
/** Among findings of one severity, these come first: they affect requests now, and not only after a failure. */
const URGENT_CODES = ["memory", "paused", "maxclients", "persistence"];
/** A node that refuses this user is not a node that has failed. */
const DENIAL = /WRONGPASS|NOPERM|NOAUTH/;

/** The result of the latest check. Null before the first one. @type {Finding[] | Error | null} */
let latest = null;

export const latestFindings = () => latest;

export const mayCheck = () =>
  server.may_run_info && server.may_see_topology && (server.may_contact_peers || server.members.length === 1);

/** Repeats the check until a permission is missing: each denial is logged. */
export function watchFindings() {
  const denied = new AbortController();
  poll(denied.signal, INTERVAL_MS, async () => {
    if (!mayCheck()) {
      latest = null;
      return;
    }
    try {
      latest = await request("GET findings");
    } catch (error) {
      latest = new Error(messageOf(error));
      if (DENIAL.test(latest.message)) denied.abort();
    }
  });
}

/** The most severe finding above a notice, or the failure of the check. @returns {Problem | null} */
export function worstFinding() {
  if (latest instanceof Error) {
    if (DENIAL.test(latest.message)) return null;
    return { tone: "warning", label: "Not checked", message: `The health check failed: ${latest.message}.` };
  }
  const problems = (latest ?? []).filter(
    ({ severity, code, message }) => severity !== "notice" && !(code === "unreachable" && DENIAL.test(message)),
  );
  if (problems.length === 0) return null;
  const mostSevere = problems.filter(({ severity }) => severity === problems[0].severity);
  const urgent = mostSevere.find(({ code }) => URGENT_CODES.includes(code));
  // A dead node causes other findings, such as a master without a replica.
  const worst = urgent ?? mostSevere.find(({ code }) => code === "unreachable") ?? mostSevere[0];
  const others = problems.length - 1;
  return {
    tone: worst.severity === "critical" ? "critical" : "warning",
    label: counted(problems.length, "problem"),
    unreachableNode: worst.code === "unreachable" ? worst.message.split(": ")[0] : undefined,
    message: [
      h("strong", {}, `${worst.message}.`),
      " ",
      withCode(worst.remedy),
      others > 0 && [" ", h("a", { href: "#/topology" }, counted(others, "more problem"))],
    ],
  };
}
