CREATE TABLE IF NOT EXISTS `golden` (
	seq         BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY,
	id          BINARY(16) NOT NULL,
	hold        BIGINT NOT NULL DEFAULT 0,
	place       BIGINT NOT NULL DEFAULT 0,
	lane        BIGINT NOT NULL,
	own_id      BIGINT,
	created     BIGINT NOT NULL,
	size        BIGINT NOT NULL,
	destination VARCHAR(300) NOT NULL,
	group_id    VARCHAR(255) NOT NULL,
	reason      VARCHAR(1000),
	message     LONGBLOB NOT NULL,
	INDEX `golden_by_hold` (hold, place, seq),
	INDEX `golden_by_lane` (lane, hold),
	INDEX `golden_by_own_id` (own_id)
) ENGINE = InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;
CREATE TABLE IF NOT EXISTS `golden_once` (id BINARY(16) PRIMARY KEY, created BIGINT NOT NULL, INDEX `golden_once_by_time` (created)) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS `golden_runs` (
	id      BINARY(16) PRIMARY KEY,
	seq     BIGINT NOT NULL AUTO_INCREMENT,
	job     BINARY(16) NOT NULL,
	is_row  SMALLINT NOT NULL,
	body    BINARY(16),
	created BIGINT NOT NULL,
	INDEX (seq),
	INDEX `golden_runs_by_job` (job, seq),
	INDEX `golden_runs_by_time` (created)
) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS `golden_lease` (
	id     INTEGER PRIMARY KEY,
	holder VARCHAR(64) NOT NULL,
	beat   BIGINT NOT NULL,
	millis BIGINT NOT NULL
) ENGINE = InnoDB;
