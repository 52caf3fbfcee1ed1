// The lints of `cargo xtask ci`. It installs these packages in `target`, and sets NODE_PATH, which only `require` reads.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  // A forgotten variable must not resolve to one of these globals.
  { rules: { eqeqeq: ["error", "smart"], "no-restricted-globals": ["error", "event", "name", "status"] } },
  { files: ["**/dashboard/*.js"], languageOptions: { globals: globals.browser } },
  // Tests also send functions to the browser.
  { files: ["**/*.mjs"], languageOptions: { globals: { ...globals.node, document: "readonly" } } },
];
