// A webhook receiver on Node's http module, which implements 100 Continue.
// Usage: receiver.mjs HOST:PORT [BACKEND_URL]
//
// With BACKEND_URL the server is a gateway: it forwards each request, with its headers, by calling fetch.
// It writes one line of JSON to standard output for each request.

import { createHash } from "node:crypto";
import { writeSync } from "node:fs";
import { createServer } from "node:http";

const [address, backend] = process.argv.slice(2);

function logEntry(entry) {
  writeSync(1, JSON.stringify(entry) + "\n");
}

// readBody throws if the connection is closed before the end of the body.
async function readBody(request) {
  const chunks = [];
  for await (const chunk of request) chunks.push(chunk);
  return Buffer.concat(chunks);
}

// forwardRequest returns the backend's status. It throws if there is an Expect header, which fetch does not support.
async function forwardRequest(request, body) {
  const { host, ...headers } = request.headers;
  const response = await fetch(backend + request.url, { method: request.method, headers, body });
  await response.arrayBuffer();
  return response.status;
}

const server = createServer(async (request, response) => {
  try {
    const body = await readBody(request);
    response.statusCode = backend ? await forwardRequest(request, body) : 200;
    logEntry({
      path: request.url,
      proto: `HTTP/${request.httpVersion}`,
      status: response.statusCode,
      sha256: createHash("sha256").update(body).digest("hex"),
      user_agent: request.headers["user-agent"],
    });
  } catch (error) {
    response.statusCode = 502;
    logEntry({ path: request.url, error: String(error.cause ?? error) });
  }
  response.end();
});

server.on("clientError", (error, socket) => {
  // HAProxy closes idle connections with a reset. A reset during a body is logged by the request handler.
  if (error.code !== "ECONNRESET") logEntry({ error: String(error) });
  socket.destroy();
});

server.keepAliveTimeout = 0; // the default of 5 s would close connections during a stall on a busy machine

const [host, port] = address.split(":");
server.listen(Number(port), host);
