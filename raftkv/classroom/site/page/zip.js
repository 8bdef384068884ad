// Writes a zip archive without compression. A download must also work when Python has not loaded.

const FILE_HEADER = 0x04034b50;
const INDEX_HEADER = 0x02014b50;
const INDEX_END = 0x06054b50;
const VERSION = 20;
const UTF8_NAME = 0x800;
const CRC_POLYNOMIAL = 0xedb88320;

const bytesOf = (text) => new TextEncoder().encode(text);

// Return numbers as little-endian fields of two or four bytes.
const shorts = (...numbers) => numbers.flatMap((number) => [number & 0xff, (number >>> 8) & 0xff]);
const longs = (...numbers) => numbers.flatMap((number) => shorts(number, number >>> 16));

function crc32(bytes) {
  let crc = ~0;
  for (const byte of bytes) {
    crc ^= byte;
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? CRC_POLYNOMIAL : 0);
  }
  return ~crc;
}

// Return a moment as the time and the date of MS-DOS.
const dosTime = (moment) => [
  (moment.getHours() << 11) | (moment.getMinutes() << 5) | (moment.getSeconds() >> 1),
  ((moment.getFullYear() - 1980) << 9) | ((moment.getMonth() + 1) << 5) | moment.getDate(),
];

// `files` are pairs of a name and a text. The archive ends with its `comment`.
export function zipOf(files, comment) {
  const contents = [];
  const index = [];
  let offset = 0;
  for (const [name, data] of files.map((file) => file.map(bytesOf))) {
    const facts = [
      ...shorts(VERSION, UTF8_NAME, 0, ...dosTime(new Date())),
      ...longs(crc32(data), data.length, data.length),
      ...shorts(name.length, 0),
    ];
    const header = Uint8Array.from([...longs(FILE_HEADER), ...facts, ...name]);
    contents.push(header, data);
    index.push(...longs(INDEX_HEADER), ...shorts(VERSION), ...facts);
    index.push(...shorts(0, 0, 0), ...longs(0, offset), ...name);
    offset += header.length + data.length;
  }
  const end = [
    ...longs(INDEX_END),
    ...shorts(0, 0, files.length, files.length),
    ...longs(index.length, offset),
    ...shorts(bytesOf(comment).length),
  ];
  return new Blob([...contents, Uint8Array.from([...index, ...end]), comment], { type: "application/zip" });
}
