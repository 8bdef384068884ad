// The Web Worker: loads Pyodide and raftkv, and runs the functions of raftkv/classroom/site/calls.py.

const PULSE_MILLISECONDS = 100;
const ZIP_HEADER = { signature: 0x04034b50, size: 22, nameLength: 26, end: 30 }; // and its fields' offsets
const GC_THRESHOLD = 100_000; // new objects between two of Python's collections; the default is 2,000
let call;

// Return a file of the runtime, unpacked, and report each piece as it arrives.
async function download(url, onBytes) {
  const response = await fetch(url);
  if (!response.ok) throw new Error(`${url}: ${response.status} ${response.statusText}`);
  const counter = new TransformStream({
    transform(piece, next) {
      onBytes(piece.length);
      next.enqueue(piece);
    },
  });
  return new Response(
    response.body.pipeThrough(counter).pipeThrough(new DecompressionStream("gzip")),
  ).arrayBuffer();
}

// Write the files of a zip archive without compression. Pyodide's `unpackArchive` is much slower.
function unpack(archive, fileSystem) {
  const view = new DataView(archive);
  const decoder = new TextDecoder();
  let header = 0; // each file is a header, its name and its contents; the archive's index follows them
  while (view.getUint32(header, true) === ZIP_HEADER.signature) {
    const nameLength = view.getUint16(header + ZIP_HEADER.nameLength, true);
    const size = view.getUint32(header + ZIP_HEADER.size, true);
    const name = decoder.decode(new Uint8Array(archive, header + ZIP_HEADER.end, nameLength));
    const start = header + ZIP_HEADER.end + nameLength;
    const path = `${fileSystem.cwd()}/${name}`;
    fileSystem.mkdirTree(path.slice(0, path.lastIndexOf("/")));
    fileSystem.writeFile(path, new Uint8Array(archive, start, size));
    header = start + size;
  }
}

async function load(downloads) {
  const total = Object.values(downloads).reduce((sum, { size }) => sum + size, 0);
  const files = {};
  let received = 0;
  const onBytes = (count) => {
    received += count;
    postMessage({ progress: received / total });
  };
  await Promise.all(
    Object.entries(downloads).map(async ([name, { url }]) => {
      files[name] = await download(url, onBytes);
    }),
  );
  const moduleOf = (name) =>
    import(URL.createObjectURL(new Blob([files[name]], { type: "text/javascript" })));
  // Pyodide fetches its files by name. From here on the worker reaches no server.
  self.fetch = async (url) => {
    const name = String(url).split("/").at(-1);
    if (!(name in files)) throw new Error("there is no network here");
    return new Response(files[name], {
      headers: { "Content-Type": name.endsWith(".wasm") ? "application/wasm" : "" },
    });
  };
  const [{ loadPyodide }, { default: createPyodideModule }] = await Promise.all(
    ["pyodide.mjs", "pyodide.asm.mjs"].map(moduleOf),
  );
  const pyodide = await loadPyodide({
    indexURL: new URL(".", import.meta.url).href,
    createPyodideModule,
    stdin: () => null,
    stdout() {},
  });
  unpack(files["raftkv.zip"], pyodide.FS);
  pyodide.pyimport("gc").set_threshold(GC_THRESHOLD);
  call = pyodide.pyimport("raftkv.classroom.site.worker").call;
  // Python polls this buffer for signals between bytecodes, so the polls stop when it is stuck in a C function.
  let pulsed = 0;
  pyodide.setInterruptBuffer({
    get 0() {
      if (performance.now() - pulsed < PULSE_MILLISECONDS) return 0;
      pulsed = performance.now();
      postMessage({ pulse: true });
      return 0;
    },
    set 0(_) {},
  });
}

onmessage = async ({ data: { name, values } }) => {
  try {
    if (name === "load") {
      postMessage({ result: await load(...values) });
    } else {
      const reply = call(name, JSON.stringify(values));
      postMessage(JSON.parse(reply));
    }
  } catch (error) {
    // The guard against endless loops exits Python if an answer keeps catching its exception.
    postMessage({ crash: String(error.message ?? error), isEndless: error.status === 1 });
  }
};
