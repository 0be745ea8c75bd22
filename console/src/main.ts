import { mount } from "svelte";
import "./styles/base.css";
import "./styles/controls.css";
import "./styles/layout.css";
import App from "./App.svelte";
import { loadSession } from "./lib/session.svelte";
import { startStream } from "./lib/stream.svelte";

// The rights decide which requests a page may send, so they are loaded first.
void loadSession().then(() => {
  startStream();
  mount(App, { target: document.body });
});
