import { svelte } from "@sveltejs/vite-plugin-svelte";
import { defineConfig } from "vite";

// File names have no hash, because the node serves three fixed paths and the build output is committed.
export default defineConfig({
  plugins: [svelte()],
  base: "/",
  build: {
    outDir: "build",
    target: "es2022",
    modulePreload: false,
    rollupOptions: {
      output: { entryFileNames: "console.js", assetFileNames: "console[extname]" },
    },
  },
});
