// The pages, the courier and the load balancer of test_currency.py, which controls them through HTTP.
//
// The arguments are the signing key's file, the stated time in seconds, and the ports of the control, the balancer and the servers.

import { readFileSync } from "node:fs";
import http from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

import { SignJWT, importPKCS8 } from "jose";

import { connect } from "./floe.js";

const [keyFile, ...numbers] = process.argv.slice(2);
const [currentWithinS, controlPort, proxyPort, ...serverPorts] = numbers.map(Number);
const signingKey = await importPKCS8(readFileSync(keyFile, "utf8"), "ES256");
const TOPIC = "positions";
const KEYS = ["d/backend", "d/courier"];
const POSITION_INTERVAL_MS = 500;

const pages = {};
const violations = new Set();
/** The courier's acknowledged positions, which are ascending numbers. */
const acknowledged = [];

function sign(user, lifetime) {
  const claims = { iss: "floe-apps", aud: "floe-apps", sub: user, floe_grants: [{ topic: TOPIC, prefix: "d/", allow: ["read", "write"] }] };
  return new SignJWT(claims).setProtectedHeader({ alg: "ES256" }).setExpirationTime(lifetime).sign(signingKey);
}

/** A balancer whose `mode` is "healthy", "resets", "errors" or "holds". It delivers what it has held when the mode changes. */
const proxy = { mode: "healthy", turn: 0, responses: new Set() };

async function whileHolding() {
  while (proxy.mode === "holds") await sleep(50);
}

async function forward(request, response) {
  if (proxy.mode === "errors") return response.writeHead(502).end("<html>");
  proxy.responses.add(response);
  response.on("close", () => proxy.responses.delete(response));

  const body = Buffer.concat(await request.toArray());
  await whileHolding();

  const { method, headers, url: path } = request;
  const port = serverPorts[proxy.turn++ % serverPorts.length];
  const answer = await new Promise((resolve, reject) => {
    http.request({ host: "127.0.0.1", port, method, path, headers, agent: false }, resolve).on("error", reject).end(body);
  });
  // The request has had its effect, but its response is lost.
  if (proxy.mode === "resets") response.destroy();

  response.writeHead(answer.statusCode, answer.headers);
  for await (const chunk of answer) {
    await whileHolding();
    if (response.destroyed) return;
    response.write(chunk);
  }
  response.end();
}

function openPage(name, port, lifetime) {
  const page = (pages[name] = { status: "", error: "", values: {} });
  const newest = {};
  const onStatus = (status, error) => Object.assign(page, { status, error: error?.code ?? "" });
  const floe = connect({ url: `http://127.0.0.1:${port}`, token: () => sign(name, lifetime), onStatus });

  const onRecord = ({ key, value }) => {
    if (Number(value) < newest[key]) violations.add(`${name}: ${key} went back from ${newest[key]} to ${value}`);
    page.values[key] = newest[key] = Number(value);
  };
  const options = {
    onDelete: ({ key }) => delete page.values[key],
    onRestart: () => (page.values = {}),
    onError: (error) => violations.add(`${name}: a watch ended with ${error.code}`),
  };

  if (name.includes("prefix")) floe.watchPrefix(TOPIC, "d/", onRecord, options);
  else for (const key of KEYS) floe.watch(TOPIC, key, onRecord, options);
}

/** A page may lack the key, because a topic or a cluster can be replaced by an empty one. */
function checkPages() {
  const due = acknowledged.findLast(({ atMs }) => atMs < performance.now() - 1000 * currentWithinS);

  for (const [name, { status, values }] of Object.entries(pages)) {
    if (status === "live" && values["d/courier"] < due?.position) violations.add(`${name} is live with the old position ${values["d/courier"]}`);
  }
}

http.createServer((request, response) => forward(request, response).catch(() => response.destroy())).listen(proxyPort, "127.0.0.1");

for (const kind of ["keys", "prefix"]) {
  openPage(`proxied ${kind}`, proxyPort, "30m");
  openPage(`renewing ${kind}`, proxyPort, "7s");
  serverPorts.forEach((port, number) => openPage(`${kind} at server ${number}`, port, "30m"));
}

const courier = connect({ url: `http://127.0.0.1:${proxyPort}`, token: () => sign("courier", "30s") });
let sent = 0;

setInterval(() => {
  const position = (sent += 1);
  courier.sendLatest(TOPIC, "d/courier", position).then(
    () => acknowledged.push({ position, atMs: performance.now() }),
    (error) => violations.add(`the courier gave up with ${error.code}`),
  );
  checkPages();
}, POSITION_INTERVAL_MS);

http
  .createServer((request, response) => {
    const mode = request.url.slice(1);
    if (mode) proxy.mode = mode;
    if (mode === "resets" || mode === "errors") for (const open of proxy.responses) open.destroy();

    response.end(JSON.stringify({ pages, sent, violations: [...violations] }));
  })
  .listen(controlPort, "127.0.0.1");
