// Links to playground runs: `#play/run/CORE/SCRIPT`, with the script compressed. A link never holds code.

const MAX_SCRIPT_CHARACTERS = 200_000;

export async function linkTo(core, script) {
  const packed = await new Response(new Blob([script.join("\n")]).stream().pipeThrough(new CompressionStream("deflate"))).arrayBuffer();
  const text = btoa(Array.from(new Uint8Array(packed), (one) => String.fromCharCode(one)).join(""));
  return `#play/run/${core}/${text.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "")}`;
}

// Return the moves in the last part of a link. Python checks them.
export async function scriptIn(text) {
  let script = "";
  try {
    const bytes = Uint8Array.from(atob(text.replaceAll("-", "+").replaceAll("_", "/")), (one) => one.charCodeAt(0));
    const reader = new Blob([bytes]).stream().pipeThrough(new DecompressionStream("deflate")).pipeThrough(new TextDecoderStream()).getReader();
    for (let piece; script.length <= MAX_SCRIPT_CHARACTERS && !(piece = await reader.read()).done;) script += piece.value;
  } catch {
    throw new Error("this link is damaged or incomplete; ask for it again");
  }
  if (script.length > MAX_SCRIPT_CHARACTERS) throw new Error("the script in this link is too long");
  return script.split("\n");
}
