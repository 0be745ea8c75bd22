// The metadata that each file in pages/ exports. To add a page, add a file there.

import type { Component } from "svelte";

export interface Page {
  name: string;
  title: string;
  /** Position in the navigation bar. */
  order: number;
  /** Keyboard shortcut, pressed after `g`. */
  key: string;
  /** SVG path of the icon, on a 24 by 24 grid. */
  sign: string;
  /** Admin API paths that are watched on every page, for the badges in the navigation bar. */
  always?: string[];
  /** Returns the number of items that need attention, which the page's badge shows. */
  needs?: () => number;
  /** Returns the admin API paths to watch while the page is open. */
  paths: (id: string, filter: string) => string[];
}

interface Module {
  default: Component;
  page: Page;
}

const modules = import.meta.glob<Module>("../pages/*.svelte", { eager: true });

export const pages = Object.values(modules)
  .map((module) => ({ ...module.page, component: module.default }))
  .sort((one, other) => one.order - other.order);
