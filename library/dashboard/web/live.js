// The connection to a live cluster.

/** The server sends a frame every second, so a longer gap indicates a lost connection. */
const SILENCE_MAX = 3000;
/** Reconnect delays. The delay is longer while the connection is open, because reconnecting resends the whole history. */
const AGAIN = 1000;
const AGAIN_SILENT = 10000;

/**
 * Passes each frame to `tell`. Calls `lost` with the time of the last frame if the server stops responding, and with `null` once it recovers.
 * Reconnects for as long as the page is open.
 */
export function follow(tell, lost) {
  let source = null;
  let [receivedAt, tried] = [Date.now(), 0];
  const connect = () => {
    source?.close();
    tried = Date.now();
    source = new EventSource('frames');
    source.onmessage = ({ data }) => {
      tell(JSON.parse(data));
      receivedAt = Date.now();
      lost(null);
    };
  };
  const look = () => {
    const now = Date.now();
    if (now - receivedAt <= SILENCE_MAX) return;
    lost(receivedAt);
    // Reconnect manually, because EventSource stops reconnecting after some errors and does not
    // detect an unreachable host.
    if (now - tried > (source.readyState === EventSource.CLOSED ? AGAIN : AGAIN_SILENT)) connect();
  };
  connect();
  setInterval(look, 500);
}
