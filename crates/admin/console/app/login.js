import { request } from "./api.js";
import { fill, h } from "./dom.js";
import { form, messageOf, notice } from "./widgets.js";

/** Resolves to a session token. A server without a password shows the form only after a logout. @returns {Promise<string>} */
export async function logIn() {
  const ended = sessionStorage.getItem("ended");
  sessionStorage.removeItem("ended");
  // The session of a restricted user must not silently continue as the default user.
  const wasAutomatic = !ended || (ended === "expired" && !sessionStorage.getItem("user"));
  if (wasAutomatic && !(await request("GET session")).needs_login) {
    return (await request("POST session", { user: "default", password: "" })).token;
  }
  const user = h("input", {
    value: sessionStorage.getItem("user") ?? "default",
    autocomplete: "username",
    autocapitalize: "off",
    required: true,
  });
  const password = h("input", { type: "password", autocomplete: "current-password" });
  const status = h("div", {}, ended === "expired" && notice("neutral", "Your session has ended."));
  return new Promise((resolve) => {
    const submit = async () => {
      try {
        resolve((await request("POST session", { user: user.value, password: password.value })).token);
        sessionStorage.setItem("user", user.value);
      } catch (error) {
        fill(status, notice("critical", messageOf(error)));
        password.select();
      }
    };
    const content = [
      h("h1", "brand", h("img", { src: "icon.svg", alt: "" }), "Russet"),
      h("p", "note", `Log in to ${location.host} as an ACL user.`),
      !isSecureContext && notice("warning", "This connection is not encrypted."),
      h("label", {}, "User", user),
      h("label", {}, "Password", password),
      status,
      h("button", "primary", "Log in"),
    ];
    fill(document.body, h("main", "login", form("card", submit, content)));
    password.focus();
  });
}
