/** Applies the events of a watch to the list of messages. */
const list = document.querySelector("ol");
const status = document.querySelector("#status");
const error = document.querySelector("#error");
const form = document.querySelector("form");
const items = new Map();
const channel = new URLSearchParams(location.search).get("channel") || "general";
const channelPath = `channels/${encodeURIComponent(channel)}`;

function remove(key) {
  items.get(key)?.remove();
  items.delete(key);
}

/** Users' text goes only into `textContent`. A `bdi` keeps its direction from affecting the rest. */
function textOf(text) {
  return Object.assign(document.createElement("bdi"), { textContent: text });
}

function put(key, { name, text }) {
  // An event may repeat after a fault.
  remove(key);
  const item = document.createElement("li");
  item.dataset.key = key;
  item.append(textOf(name), " ", textOf(text));
  // Events of different keys have no order, but the keys of a channel sort by time.
  let previous = list.lastElementChild;
  while (previous !== null && previous.dataset.key > key)
    previous = previous.previousElementSibling;
  list.insertBefore(item, previous === null ? list.firstChild : previous.nextSibling);
  items.set(key, item);
}

function follow() {
  const events = new EventSource(`${channelPath}/events`);
  events.onmessage = ({ data }) => {
    const { type, key, value } = JSON.parse(data);
    if (type === "reset") for (const old of items.keys()) remove(old);
    if (type === "put") put(key, value);
    if (type === "delete") remove(key);
    if (type === "ready") status.textContent = "Live";
    if (type === "stale") status.textContent = "Messages may be missing";
  };
  events.onerror = () => {
    status.textContent = "Reconnecting…";
    // An EventSource reconnects by itself, except after an error status such as a proxy's 502.
    if (events.readyState === EventSource.CLOSED) setTimeout(follow, 1000);
  };
}

form.onsubmit = async (event) => {
  event.preventDefault();
  const message = Object.fromEntries(new FormData(form));
  const input = form.elements.text;
  input.value = error.textContent = "";
  try {
    const headers = { "Content-Type": "application/json" };
    const response = await fetch(`${channelPath}/messages`, {
      method: "POST",
      headers,
      body: JSON.stringify(message),
    });
    if (!response.ok) throw new Error(await response.json());
  } catch (cause) {
    error.textContent = cause.message;
    input.value ||= message.text;
  }
};

document.querySelector("h1").textContent = `#${channel}`;
follow();
