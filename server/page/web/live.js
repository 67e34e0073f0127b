// The connection to a live group.

/** The server sends something every second. After this silence, something is wrong. */
const SILENCE_MAX = 3000;
/** A server that doesn't answer costs little to ask again. One that answers sends its whole past. */
const AGAIN = 1000;
const AGAIN_SILENT = 10000;

/**
 * Gives each moment to `tell`. Says with `lost` since when the server is silent, or `null` when it's back.
 * It tries again for as long as the page is open.
 */
export function follow(tell, lost) {
  let source = null;
  let [heard, tried] = [Date.now(), 0];
  const connect = () => {
    source?.close();
    tried = Date.now();
    source = new EventSource('frames');
    source.onmessage = ({ data }) => {
      tell(JSON.parse(data));
      heard = Date.now();
      lost(null);
    };
  };
  const look = () => {
    const now = Date.now();
    if (now - heard <= SILENCE_MAX) return;
    lost(heard);
    // A browser gives up after some errors, and never notices a machine that is gone.
    if (now - tried > (source.readyState === EventSource.CLOSED ? AGAIN : AGAIN_SILENT)) connect();
  };
  connect();
  setInterval(look, 500);
}
