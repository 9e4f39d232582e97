CREATE TABLE IF NOT EXISTS "golden" (
	seq         BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
	id          BYTEA NOT NULL,
	hold        BIGINT NOT NULL DEFAULT 0,
	place       BIGINT NOT NULL DEFAULT 0,
	lane        BIGINT NOT NULL,
	own_id      BIGINT,
	created     BIGINT NOT NULL,
	size        BIGINT NOT NULL,
	destination TEXT NOT NULL,
	group_id    TEXT NOT NULL,
	reason      TEXT,
	message     BYTEA NOT NULL
);
CREATE INDEX IF NOT EXISTS "golden_by_hold" ON "golden" (hold, place, seq);
CREATE INDEX IF NOT EXISTS "golden_by_lane" ON "golden" (lane, hold) WHERE hold > 0;
CREATE INDEX IF NOT EXISTS "golden_by_own_id" ON "golden" (own_id) WHERE own_id IS NOT NULL;
CREATE TABLE IF NOT EXISTS "golden_once" (id BYTEA PRIMARY KEY, created BIGINT NOT NULL);
CREATE INDEX IF NOT EXISTS "golden_once_by_time" ON "golden_once" (created);
CREATE TABLE IF NOT EXISTS "golden_runs" (
	id      BYTEA PRIMARY KEY,
	seq     BIGINT GENERATED ALWAYS AS IDENTITY,
	job     BYTEA NOT NULL,
	is_row  SMALLINT NOT NULL,
	body    BYTEA,
	created BIGINT NOT NULL
);
CREATE INDEX IF NOT EXISTS "golden_runs_by_job" ON "golden_runs" (job, seq);
CREATE INDEX IF NOT EXISTS "golden_runs_by_time" ON "golden_runs" (created);
CREATE TABLE IF NOT EXISTS "golden_lease" (id INTEGER PRIMARY KEY, holder TEXT NOT NULL, beat BIGINT NOT NULL, millis BIGINT NOT NULL);
