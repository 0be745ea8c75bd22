import { mount } from "svelte";
import "./styles/base.css";
import "./styles/controls.css";
import "./styles/layout.css";
import App from "./App.svelte";
import { refresh, repeat, session } from "./lib";
import { loadNodeRoles, reloadUser } from "./lib/session.svelte";
import { restartStream, startStream } from "./lib/stream.svelte";

const RIGHTS_INTERVAL_MS = 5000;

function applyRights(haveChanged: boolean): void {
  if (!haveChanged) return;
  loadNodeRoles();
  restartStream();
  refresh();
}

async function start(): Promise<void> {
  // The rights decide which requests a page may send, so they are loaded first.
  if (session.hasLogin) {
    await reloadUser();
    repeat(reloadUser, RIGHTS_INTERVAL_MS, applyRights);
  }

  loadNodeRoles();
  startStream();
  mount(App, { target: document.body });
}

void start();
