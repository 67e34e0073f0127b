// Runs scenarios on the Raft core, which `../src/lib.rs` exports from WebAssembly.

export class Core {
  constructor(module) {
    this.module = module;
  }

  /**
   * Runs `commands` from the start, with `mutant` enabled unless it is empty. Returns the state of
   * the cluster (see `../src/json.rs`), or `{ panic }` if a command or an assertion has failed.
   */
  run(mutant, commands) {
    const { memory, allocate, address, length, run } = new WebAssembly.Instance(this.module).exports;
    const request = new TextEncoder().encode([mutant, ...commands].join('\n'));
    // Allocating can grow the memory, which replaces `memory.buffer`.
    const start = allocate(request.length);
    new Uint8Array(memory.buffer).set(request, start);
    const response = () => new TextDecoder().decode(new Uint8Array(memory.buffer, address(), length()));
    try {
      run();
    } catch (trap) {
      return { panic: response() || String(trap) };
    }
    return JSON.parse(response());
  }
}
