/* The average speed per courier and hour, in DuckDB's SQL. It skips invalid positions and speeds, as position.py does. */
WITH records AS (
    -- Headers are bytes, which decode turns into text.
    SELECT floe_key, floe_value, map_from_entries(floe_headers) AS headers FROM positions WHERE json_valid(floe_value)
), samples AS (
    -- A phone's retry is another record with the same sender and sequence.
    SELECT DISTINCT ON (floe_key, headers['floe.app.sender'], headers['floe.app.sequence'])
        decode(headers['floe.app.user']) AS courier,
        epoch_ms(decode(headers['floe.app.taken_ms'])::BIGINT) AS taken,
        try_cast((floe_value -> 'speed_kmh')::VARCHAR AS DOUBLE) AS speed_kmh
    FROM records
    WHERE try_cast((floe_value -> 'lat')::VARCHAR AS DOUBLE) BETWEEN -90 AND 90
        AND try_cast((floe_value -> 'lon')::VARCHAR AS DOUBLE) BETWEEN -180 AND 180
)
SELECT courier, date_trunc('hour', taken) AS hour, round(avg(speed_kmh), 1) AS average_kmh, count(*) AS samples
FROM samples
WHERE speed_kmh BETWEEN 0 AND 300 AND taken IS NOT NULL
GROUP BY ALL
ORDER BY ALL;
