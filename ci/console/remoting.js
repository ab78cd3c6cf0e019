// A minimal remoting client, for the failures and stalls that the command line cannot produce.
import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import tls from 'node:tls';
import { cluster } from './cluster.js';

const RESPONSE_FLAG = 1;

function encode(account, opaque, code, fields, body) {
  const extFields = { ...fields, AccessKey: account.accessKey };
  const signed = Object.keys(extFields).sort().map((name) => extFields[name]).join('') + body;
  extFields.Signature = createHmac('sha1', account.secretKey).update(signed).digest('base64');
  const header = Buffer.from(JSON.stringify({ code, extFields, flag: 0, language: 'JAVA', version: 409, opaque }));
  const lengths = Buffer.alloc(8);
  lengths.writeUInt32BE(4 + header.length + Buffer.byteLength(body));
  lengths.writeUInt32BE(header.length, 4);
  return Buffer.concat([lengths, header, Buffer.from(body)]);
}

/**
 * Connects to a broker, and ignores that broker's requests. Returns a function that sends a request
 * which must succeed, and returns the fields of the response.
 */
export async function connect(address, account) {
  const [host, port] = address.split(':');
  const socket = tls.connect({ host, port: Number(port), ca: readFileSync(cluster.caFile) });
  await once(socket, 'secureConnect');
  // The outage resets idle connections. A waiting request still receives the error.
  socket.on('error', () => {});
  let bytes = Buffer.alloc(0);
  socket.on('data', (chunk) => {
    bytes = Buffer.concat([bytes, chunk]);
    while (bytes.length >= 4 && bytes.length >= 4 + bytes.readUInt32BE()) {
      const header = JSON.parse(bytes.subarray(8, 8 + bytes.readUInt32BE(4)));
      if (header.flag & RESPONSE_FLAG) socket.emit(`response ${header.opaque}`, header);
      bytes = bytes.subarray(4 + bytes.readUInt32BE());
    }
  });
  let opaque = 0;
  return async (code, fields, body) => {
    opaque += 1;
    socket.write(encode(account, opaque, code, fields, body ? JSON.stringify(body) : ''));
    const [header] = await once(socket, `response ${opaque}`, { signal: AbortSignal.timeout(30000) });
    assert.equal(header.code, 0, `request ${code}: ${header.remark}`);
    return header.extFields;
  };
}
