# Reads the output of one step of scripts/test, and prints how many tests passed, failed and were skipped.
# The variable `status` is the step's exit status, so a failed step never counts as clean.

# The number that precedes or follows a word in the current line, or 0.
function number(pattern, found) {
  if (!match($0, pattern)) return 0
  found = substr($0, RSTART, RLENGTH)
  gsub(/[^0-9]/, "", found)
  return found + 0
}

# Rust's harness, pytest and the Kafka client harness.
/^test result: / || /^[0-9]+ (passed|failed|skipped)(,| in )/ {
  passed += number("[0-9]+ passed")
  failed += number("[0-9]+ failed")
  skipped += number("[0-9]+ (ignored|skipped)")
}

# A line stands for one test, unless it begins with their number.
/^SKIPPED / { skipped += ($2 ~ /^[0-9]+$/ ? $2 : 1) }
# Rust's harness has counted a test that called floe_testkit::skip as passed.
/^SKIPPED test / { passed-- }

# Python's unittest.
/^Ran [0-9]+ tests? in / { passed += $2 }
/^(OK|FAILED) \(/ {
  wrong = number("failures=[0-9]+") + number("errors=[0-9]+")
  omitted = number("skipped=[0-9]+")
  passed -= wrong + omitted
  failed += wrong
  skipped += omitted
}

# Each seed of scripts/jepsen is a test.
/^seed [0-9]+: valid/ { passed++ }
/^seed [0-9]+: (INVALID|invalid|unknown|timed out)/ { failed++ }

# So is each planted bug.
/^[a-z0-9-]+(: caught by seed | is found by:)/ { passed++ }
/^[a-z0-9-]+: SURVIVED / { failed++ }

END {
  if (status != 0 && failed == 0) failed = 1
  print (passed > 0 ? passed : 0), failed + 0, skipped + 0
}
