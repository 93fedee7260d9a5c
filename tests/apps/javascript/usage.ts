// This file is only compiled.

import { connect, FloeError, type FloeRecord, type Status } from "./floe.js";

interface Position {
  lat: number;
  lon: number;
}

const statuses: Status[] = [];
const floe = connect({ token: () => fetch("/token").then((response) => response.text()), onStatus: (status) => statuses.push(status) });
const position: Position = { lat: 60.17, lon: 24.94 };

try {
  const { offset } = await floe.send("positions", "delivery-17", position);
  offset satisfies number;
} catch (error) {
  if (error instanceof FloeError) error.mayBeWritten satisfies boolean;
}

const stop = floe.watch("positions", "delivery-17", (record) => record satisfies FloeRecord, { onError: (error) => error.code.length });
floe.watchPrefix("positions", "delivery-", (record) => record.key, { onRestart: stop });
floe.watch("positions", "delivery-17", (record) => JSON.parse(record.value ?? "null"));
(await floe.sendLatest("positions", "delivery-17", position)).offset satisfies number;
await floe.sendEvent("arrivals", null, "arrived", { id: "arrival-17" });
(await floe.track("positions", "delivery-17", position)).offset satisfies number;
floe.watch("positions", "delivery-17", (record) => floe.ageMs(record) + (record.sequence ?? 0));
floe.close();
connect({ token: "", fetch });

// @ts-expect-error A token is required.
connect({});
// @ts-expect-error A value is required.
floe.send("positions", "delivery-17", undefined);
// @ts-expect-error Only a key has a latest value.
floe.sendLatest("positions", null, position);
// @ts-expect-error A sample needs a key.
floe.track("positions", null, position);
// @ts-expect-error The key may have no value.
(await floe.get("positions", "delivery-17")).offset;
// @ts-expect-error Only a prefix restarts.
floe.watch("positions", "delivery-17", () => {}, { onRestart: stop });
