// Rules for the viewer's and the site's scripts; test_lint.py runs them.
import js from "@eslint/js";
import globals from "globals";

const shared = (names) => Object.fromEntries(names.split(" ").map((name) => [name, "readonly"]));

export default [
  js.configs.recommended,
  {
    rules: {
      curly: ["error", "multi-line", "consistent"],
      "one-var": ["error", { initialized: "never" }],
      "no-nested-ternary": "error",
      "no-sequences": "error",
      eqeqeq: "error",
      "no-var": "error",
      "no-eval": "error",
      "no-unused-vars": ["error", { ignoreRestSiblings: true, argsIgnorePattern: "^_" }],
    },
  },
  { files: ["viewer/*.js"], languageOptions: { sourceType: "script", globals: globals.browser } },
  {
    files: ["site/*.js"],
    languageOptions: {
      globals: {
        ...globals.browser,
        ...shared("at clamp clipped clusterView isCommand isShortcut isTabbing make onlyIfNew onShortcut replayOf roleText writeClusterLegend"),
      },
    },
  },
];
