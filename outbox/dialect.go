package outbox

import (
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
)

// Dialect is the kind of database. The zero value is not valid.
type Dialect int

// The dialects.
const (
	Postgres Dialect = iota + 1 // PostgreSQL
	MySQL                       // MySQL or MariaDB, with InnoDB
	SQLite
)

// String returns the name of the database.
func (d Dialect) String() string {
	switch d {
	case Postgres:
		return "PostgreSQL"
	case MySQL:
		return "MySQL"
	case SQLite:
		return "SQLite"
	}
	return "Dialect(" + strconv.Itoa(int(d)) + ")"
}

// quote quotes a name that has passed checkTableName, since it may be a keyword.
func (d Dialect) quote(name string) string {
	mark := `"`
	if d == MySQL {
		mark = "`"
	}
	return mark + strings.ReplaceAll(name, ".", mark+"."+mark) + mark
}

// bind converts the placeholders of a statement from "?" to those of d. It also keeps Pgpool-II from sending a query to a replica.
func (d Dialect) bind(statement string) string {
	if d != Postgres {
		return statement
	}
	var text strings.Builder
	if strings.HasPrefix(statement, "SELECT ") {
		text.WriteString("/*NO LOAD BALANCE*/ ")
	}
	for i, part := range strings.Split(statement, "?") {
		if i > 0 {
			text.WriteString("$" + strconv.Itoa(i))
		}
		text.WriteString(part)
	}
	return text.String()
}

// planned is bind for a statement that searches a table. It makes PostgreSQL plan the statement for the table's present size. A plan that
// it has cached while the table was nearly empty would scan all rows, again and again, once there is a backlog.
//
// PostgreSQL caches a plan only if that is no dearer than those for known arguments. So the first WHERE gets a condition that seems dear,
// and that vanishes once its argument is known. A setting would need a session, or a transaction with three more round trips.
func (d Dialect) planned(statement string, args []any) (string, []any) {
	statement = d.bind(statement)
	before, after, searches := strings.Cut(statement, " WHERE ")
	if d != Postgres || !searches {
		return statement, args
	}
	dear := "($" + strconv.Itoa(len(args)+1) + "::boolean OR (SELECT COUNT(*) FROM generate_series(1, 4000000)) > 0)"
	return before + " WHERE " + dear + " AND " + after, append(slices.Clip(args), true)
}

// insertUnlessExists returns an INSERT that affects no row if the primary key exists. INSERT IGNORE also turns other errors into warnings,
// so the values must always fit their columns. MySQL's ON DUPLICATE KEY would not do: its count depends on the flag clientFoundRows.
func (d Dialect) insertUnlessExists(rest string) string {
	if d == MySQL {
		return "INSERT IGNORE INTO " + rest
	}
	return "INSERT INTO " + rest + " ON CONFLICT DO NOTHING"
}

// byKey returns a table for a statement that names its rows by their primary key. MySQL would scan a small table, and wait for the lock of
// every row that an open transaction has inserted.
func (d Dialect) byKey(table string) string {
	if d == MySQL {
		return table + " FORCE INDEX (PRIMARY)"
	}
	return table
}

// deleteByKey returns the beginning of a DELETE on byKey. Only MySQL's syntax for several tables takes an index hint.
func (d Dialect) deleteByKey(table string) string {
	if d == MySQL {
		return "DELETE " + table + " FROM " + d.byKey(table)
	}
	return "DELETE FROM " + table
}

// byIndex returns a table for a query that must use the index, whatever the statistics say. On PostgreSQL, the query's ORDER BY sees to
// that.
func (d Dialect) byIndex(table, index string) string {
	switch d {
	case MySQL:
		return table + " FORCE INDEX (" + index + ")"
	case SQLite:
		return table + " INDEXED BY " + index
	case Postgres:
	}
	return table
}

// derivedKey returns an expression for another key, which is as unique as the one in a column.
func (d Dialect) derivedKey(column string) string {
	switch d {
	case Postgres:
		return column + " || " + column
	case MySQL:
		return "REVERSE(" + column + ")" // its keys have a fixed size
	case SQLite:
	}
	return "CAST(hex(" + column + ") AS BLOB)"
}

// numberIn returns the condition that a column has one of the values. PostgreSQL gets an array, so that drivers can cache the statement.
// The others get literals, which save MySQL two round trips.
func (d Dialect) numberIn(column string, values []int64) clause {
	texts := make([]string, len(values))
	for i, v := range values {
		texts[i] = strconv.FormatInt(v, 10)
	}
	return d.in(column, "bigint", texts)
}

// bytesIn is numberIn for a binary column.
func (d Dialect) bytesIn(column string, values [][]byte) clause {
	before, after := "x'", "'"
	if d == Postgres {
		before = `\\x`
		after = ""
	}
	texts := make([]string, len(values))
	for i, v := range values {
		texts[i] = before + hex.EncodeToString(v) + after
	}
	return d.in(column, "bytea", texts)
}

func (d Dialect) in(column, postgresType string, texts []string) clause {
	list := strings.Join(texts, ",")
	if d == Postgres {
		return clause{text: column + " = ANY(?::" + postgresType + "[])", args: []any{"{" + list + "}"}}
	}
	return clause{text: column + " IN (" + list + ")"}
}

// columnsOf returns the FROM and WHERE clauses of a query for the columns of a table, and the expression for a column's name. A table that
// does not exist has no columns, so asking for it neither fails a transaction nor fills the server's log. name has passed checkTableName.
func (d Dialect) columnsOf(name string) (column, from string) {
	switch d {
	case Postgres:
		return "attname", "pg_attribute WHERE attrelid = to_regclass('" + d.quote(name) + "') AND attnum > 0 AND NOT attisdropped"
	case MySQL:
		schema := "DATABASE()"
		if before, after, ok := strings.Cut(name, "."); ok {
			schema = "'" + before + "'"
			name = after
		}
		return "column_name", "information_schema.columns WHERE table_schema = " + schema + " AND table_name = '" + name + "'"
	case SQLite:
	}
	return "name", "pragma_table_info('" + name + "')"
}
