/** Works around faults of Wine 8 that Windows does not have. Every Node process preloads this file. */
const { Socket } = require("node:net");

// Wine rejects the TCP keep-alive interval, so `fetch` and npm fail with "connect UNKNOWN".
Socket.prototype.setKeepAlive = function () {
  return this;
};
