// Compares two texts line by line.

/** Beyond this size of the table, the lines between the common start and end count as replaced. */
const CELLS_MAX = 4e6;

/** Returns `{ sign, line }` for each line of both texts. The sign is "-", "+" or a space. */
export function diff(before, after) {
  const old = before.trimEnd().split(/\r?\n/);
  const now = after.trimEnd().split(/\r?\n/);
  const most = Math.min(old.length, now.length);

  let start = 0;
  let end = 0;
  while (start < most && old[start] === now[start]) start += 1;
  while (start + end < most && old.at(-1 - end) === now.at(-1 - end)) end += 1;

  const middle = (lines) => lines.slice(start, lines.length - end);
  return [...signed(" ", now.slice(0, start)), ...edits(middle(old), middle(now)), ...signed(" ", now.slice(now.length - end))];
}

const signed = (sign, lines) => lines.map((line) => ({ sign, line }));

function edits(old, now) {
  if (old.length * now.length > CELLS_MAX) return [...signed("-", old), ...signed("+", now)];

  // `common[i][j]` is the length of the longest common subsequence of the first i old and the first j new lines.
  const common = Array.from({ length: old.length + 1 }, () => new Uint16Array(now.length + 1));
  old.forEach((line, i) => now.forEach((other, j) => {
    common[i + 1][j + 1] = line === other ? common[i][j] + 1 : Math.max(common[i][j + 1], common[i + 1][j]);
  }));

  const rows = [];
  for (let i = old.length, j = now.length; i > 0 || j > 0;) {
    if (j > 0 && common[i][j] === common[i][j - 1]) rows.push({ sign: "+", line: now[--j] });
    else if (common[i][j] === common[i - 1][j]) rows.push({ sign: "-", line: old[--i] });
    else {
      rows.push({ sign: " ", line: now[--j] });
      i -= 1;
    }
  }
  return rows.reverse();
}
