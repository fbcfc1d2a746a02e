// One Chromium page per suite, and the user's actions on it. A script error or a CSP violation fails the current test.

import assert from "node:assert/strict";
import { after, afterEach } from "node:test";
import { chromium } from "playwright-core";
import { TIMEOUT_MS } from "./harness.js";

export const browser = await chromium.launch({
  executablePath: process.env.RUSSET_TEST_CHROMIUM,
  args: [
    "--disable-gpu",
    "--disable-quic",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ],
});
export const page = await browser.newPage({ ignoreHTTPSErrors: true });
page.setDefaultTimeout(TIMEOUT_MS);
/** @type {string[]} */
const violations = [];
page.on("pageerror", (error) => violations.push(`${error.stack}`));
page.on("dialog", (dialog) => violations.push(`alert: ${dialog.message()}`));
page.on("console", (message) => /Content.Security|Trusted/.test(message.text()) && violations.push(message.text()));
afterEach(() => assert.deepEqual(violations.splice(0), []));
after(() => browser.close());

/** @param {string | RegExp} text */
export const see = (text, within = "body") => page.locator(within).getByText(text).first().waitFor();
/** @param {string} name */
export const press = (name, within = "body") => page.locator(within).getByRole("button", { name, exact: true }).click();
/** @param {string} name */
export const follow = (name) => page.getByRole("link", { name, exact: true }).click();

/** @param {string} label @param {string} text */
export async function enter(label, text) {
  await page.getByLabel(label, { exact: true }).fill(text);
  await page.keyboard.press("Enter");
}

/** @param {string} user @param {string} password */
export async function logIn(user, password) {
  await page.getByLabel("User", { exact: true }).fill(user);
  await enter("Password", password);
}

/** @param {string} query */
export async function openKey(query, name = query) {
  await enter("Search keys", query);
  await page.locator(".keys").getByText(name, { exact: true }).click();
}
