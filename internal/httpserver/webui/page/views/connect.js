// @ts-check
// The next step on a new cluster: a program that produces the first record.
//
// The route's parameters "client", "listener" and "topic" select the program.

import { copyButton, field, input, select } from "../components/controls.js";
import { card, notice, switcher } from "../components/layout.js";
import { loaded } from "../components/loaded.js";
import { apiURL } from "../lib/api.js";
import { useSession } from "../lib/cluster.js";
import { h } from "../lib/dom.js";
import { use } from "../lib/resources.js";
import { linkWith, navigate, param } from "../lib/router.js";
import { curlSnippet, kafkaSnippet } from "../lib/snippets.js";
import { content, name } from "../lib/text.js";

/** @typedef {import("../lib/snippets.js").Listener} Listener */

const clients = /** @type {const} */ ([
  { id: "java", title: "Java" },
  { id: "python", title: "Python" },
  { id: "go", title: "Go" },
  { id: "curl", title: "curl" },
]);
const topicPattern = "(?!\\.\\.?$)[a-zA-Z0-9._\\-]{1,249}";

export function connectButton() {
  return h("a.button", { href: linkWith({ client: clients[0].id }) }, "Connect a client");
}

export function connectCard() {
  /** @type {import("../lib/resources.js").Resource<{ listeners: Listener[] }>} */
  const found = use(apiURL(["listeners"]), 10_000);
  const principal = useSession()?.principal;
  const client = clients.find((c) => c.id === param("client")) ?? clients[0];
  const topic = new RegExp(`^${topicPattern}$`).test(param("topic")) ? param("topic") : "hello";
  const links = clients.map((c) => ({
    title: c.title,
    href: linkWith({ client: c.id }),
    current: c === client,
  }));
  /** @type {(name: string) => (event: { target: HTMLInputElement }) => void} */
  const sets =
    (name) =>
    ({ target }) => {
      if (target.reportValidity()) navigate(linkWith({ [name]: target.value }), { replace: true });
    };

  const draw = (/** @type {{ listeners: Listener[] }} */ { listeners }) => {
    if (!principal) return h("div.loading", { role: "status" }, "Loading…");
    const listener = listeners.find((l) => l.name === param("listener")) ?? listeners[0];
    const snippet =
      client.id === "curl"
        ? curlSnippet(topic, principal)
        : kafkaSnippet(client.id, topic, principal, listener);
    const props = { value: topic, required: true, pattern: topicPattern, onchange: sets("topic") };
    return h(
      "div.connect.padded",
      {},
      h(
        "div.toolbar",
        {},
        field("Topic", input("first-topic", props)),
        listeners.length > 1 &&
          client.id !== "curl" &&
          field(
            "Listener",
            select(
              "listener",
              listeners.map((l) => [l.name, `${l.name} (${l.security_protocol})`]),
              { value: listener.name, onchange: sets("listener") },
            ),
          ),
      ),
      snippet ? steps(snippet, topic) : tokensOnly(listener),
    );
  };
  return card(
    {
      id: "connect",
      title: "Produce your first record",
      note: "Each snippet creates a topic, and sends a record that no retry can store twice.",
      actions: switcher("Client", links, "segments"),
    },
    loaded(found, draw),
  );
}

/**
 * @param {import("../lib/snippets.js").Snippet} snippet
 * @param {string} topic
 */
function steps({ file, command, variables }, topic) {
  const environment = h(
    "ul",
    {},
    variables.map(([name, meaning]) => h("li", {}, h("code", {}, name), `: ${meaning}`)),
  );
  const title = ["Save this as ", h("code", {}, file?.name), " in a new directory"];
  return h(
    "div.steps",
    {},
    file && block(title, "program", file.source),
    h(
      "div",
      {},
      variables.length > 0 && h("section", {}, h("h3", {}, "Export these variables"), environment),
      block(file ? "Run it" : "Run this", "commands", command),
      h(
        "p.muted",
        {},
        "A second run stores nothing, and another amount under the same key is rejected as a ",
        "conflict, unless the topic was created earlier with other settings. ",
        "With ACLs, this needs CREATE and WRITE on the topic ",
        name(topic),
        ".",
      ),
    ),
  );
}

/**
 * @param {import("../lib/dom.js").Content} title
 * @param {"program" | "commands"} kind
 * @param {string} text
 */
function block(title, kind, text) {
  // A command wraps only at spaces. The browser would also break after the dash of an option.
  const words = () =>
    text.split(/([^ \n]+)/).map((part, i) => (i % 2 ? h("span.word", {}, content(part)) : part));
  return h(
    "section",
    { class: kind },
    h("div.actions", {}, h("h3", {}, title), copyButton(`Copy ${kind}`, text)),
    h("pre", { tabindex: 0 }, kind === "commands" ? words() : content(text)),
  );
}

/** @param {Listener} listener */
function tokensOnly({ bootstrap_servers, security_protocol }) {
  const settings = [
    `bootstrap.servers=${bootstrap_servers.join(",")}`,
    `security.protocol=${security_protocol}`,
    "sasl.mechanism=OAUTHBEARER",
    "enable.idempotence=true",
  ];
  return [
    notice(
      "info",
      "This listener accepts only tokens. Give your client these properties, and those for your identity provider.",
    ),
    h("pre", { tabindex: 0 }, content(settings.join("\n"))),
  ];
}
