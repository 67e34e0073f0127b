// The errors that a request may return while replicas are killed, as documented in the README.

// Nothing was committed. The client raises TRANSACTION_CLOSED for a transaction that has already
// failed.
exports.NOT_COMMITTED = ["SQLITE_BUSY", "STREAM_EXPIRED", "NO_LEADER", "LEADER_FAILED", "TRANSACTION_CLOSED"];

// The outcome is unknown. `fetch` throws a TypeError for a lost connection, and proxy errors appear
// as SERVER_ERROR.
exports.isUnknown = (error) => error instanceof TypeError || ["OUTCOME_UNKNOWN", "SERVER_ERROR"].includes(error.code);

// Drizzle wraps the original error in `cause`.
exports.isDocumented = (error) => {
  const isReason = exports.NOT_COMMITTED.includes(error.code) || exports.isUnknown(error);
  return isReason || (error.cause !== undefined && exports.isDocumented(error.cause));
};

exports.pause = () => new Promise((resolve) => setTimeout(resolve, 20));
