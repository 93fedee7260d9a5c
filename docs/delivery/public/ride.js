// Simulates a phone's GPS on the route from the restaurant to the customer's door.
import route from "./route.json" with { type: "json" };

const METERS_PER_DEGREE = 111_200;

function metersBetween(from, to) {
  const east = (to.lon - from.lon) * Math.cos((from.lat * Math.PI) / 180);
  return Math.hypot(to.lat - from.lat, east) * METERS_PER_DEGREE;
}

/** Reports a position every second, as `navigator.geolocation.watchPosition` does. */
export async function ride(onPosition) {
  let [here, ...corners] = route;

  for (const corner of corners) {
    while (here !== corner) {
      const speed = 5 + 3 * Math.random();
      const share = speed / metersBetween(here, corner);
      here = share >= 1 ? corner : { lat: here.lat + (corner.lat - here.lat) * share, lon: here.lon + (corner.lon - here.lon) * share };

      onPosition({ coords: { latitude: here.lat, longitude: here.lon, speed } });
      await new Promise((resolve) => setTimeout(resolve, 1000));
    }
  }
}
