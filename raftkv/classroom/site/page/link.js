// Links to playground runs: `#play/run/CORE/SCRIPT`, with the script compressed. A link never holds code.

const MAX_SCRIPT_CHARACTERS = 200_000;

export const toBase64 = (buffer) =>
  btoa(Array.from(new Uint8Array(buffer), (byte) => String.fromCharCode(byte)).join(""));

export const fromBase64 = (text) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0));

export async function linkTo(core, script) {
  const compressed = new Blob([script.join("\n")]).stream().pipeThrough(new CompressionStream("deflate"));
  const text = toBase64(await new Response(compressed).arrayBuffer());
  return `#play/run/${core}/${text.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "")}`;
}

// Return the moves in the last part of a link. Python checks them.
export async function scriptIn(text) {
  let script = "";
  try {
    const compressed = new Blob([fromBase64(text.replaceAll("-", "+").replaceAll("_", "/"))]).stream();
    const reader = compressed
      .pipeThrough(new DecompressionStream("deflate"))
      .pipeThrough(new TextDecoderStream())
      .getReader();
    while (script.length <= MAX_SCRIPT_CHARACTERS) {
      const piece = await reader.read();
      if (piece.done) break;
      script += piece.value;
    }
  } catch {
    throw new Error("this link is damaged or incomplete; ask for it again");
  }
  if (script.length > MAX_SCRIPT_CHARACTERS) throw new Error("the script in this link is too long");
  return script.split("\n");
}
