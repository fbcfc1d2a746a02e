import { permissions, request, server, session } from "./api.js";
import { fill } from "./dom.js";
import { logIn } from "./login.js";
import { showShell } from "./shell.js";
import { button, empty, loading, messageOf } from "./widgets.js";

document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "auto";
fill(document.body, loading());
try {
  if (!sessionStorage.getItem("token")) sessionStorage.setItem("token", await logIn());
  Object.assign(server, await request("GET state"));
  session.may = await permissions();
  showShell();
} catch (error) {
  fill(
    document.body,
    empty(
      messageOf(error),
      button("Retry", () => location.reload()),
    ),
  );
}
