// The connection to a live cluster.

/** The server sends ten frames per second, so a gap of this length indicates a lost connection. */
const SILENCE_MAX = 3000;
/**
 * Reconnect delays. The delay is longer while the connection is open, because reconnecting resends
 * the whole history.
 */
const RECONNECT_DELAY = 1000;
const OPEN_RECONNECT_DELAY = 10000;

/**
 * Passes each frame to `onFrame`. Calls `onLost` with the time of the last frame if the server
 * stops responding, and with `null` once it recovers. Reconnects for as long as the page is open.
 */
export function follow(onFrame, onLost) {
  let source = null;
  let receivedAt = Date.now();
  let connectedAt = 0;
  const connect = () => {
    source?.close();
    connectedAt = Date.now();
    source = new EventSource('frames');
    source.onmessage = ({ data }) => {
      onFrame(JSON.parse(data));
      receivedAt = Date.now();
      onLost(null);
    };
  };
  const checkConnection = () => {
    const now = Date.now();
    if (now - receivedAt <= SILENCE_MAX) return;
    onLost(receivedAt);
    // Reconnect manually, because EventSource stops reconnecting after some errors and does not
    // detect an unreachable host.
    if (now - connectedAt > (source.readyState === EventSource.CLOSED ? RECONNECT_DELAY : OPEN_RECONNECT_DELAY)) connect();
  };
  connect();
  setInterval(checkConnection, 500);
}
