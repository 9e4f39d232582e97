package outbox

import (
	"context"
	"slices"
	"strings"
)

// A clause is a part of a statement, with its arguments.
type clause struct {
	text string
	args []any
}

var always = clause{text: "1 = 1"}

func not(c clause) clause { return clause{text: "NOT (" + c.text + ")", args: c.args} }

func and(a, b clause) clause {
	return clause{text: "(" + a.text + ") AND (" + b.text + ")", args: slices.Concat(a.args, b.args)}
}

const (
	// foundValue stands for the result of the query in a statement of writeIfFound, behind all its placeholders.
	foundValue = "@bourse_found"
	// fromFound ends an INSERT with a SELECT that has one row if the query has, with the column v.
	fromFound = "FROM (SELECT " + foundValue + " AS v) f WHERE v IS NOT NULL"
)

// writeIfFound runs a statement that depends on a query, and reports whether it has affected a row. The query has the column v, and at
// most one row. Its result cannot pass through this process, because an Execer returns no rows.
//
// On MySQL, a query within a write locks what it reads and the gaps beside that. The relay could then insert no note until the handler's
// transaction ends. So there the query runs by itself, which locks nothing, and leaves its result in a variable of the session.
func (t *Tx) writeIfFound(ctx context.Context, query clause, statement string, args ...any) (bool, error) {
	dialect := t.box.opts.Dialect
	if dialect == MySQL {
		n, err := exec(ctx, t.tx, "SELECT v INTO "+foundValue+" FROM ("+query.text+") q", query.args...)
		if err != nil || n == 0 {
			return false, err
		}
	} else {
		statement = strings.Replace(statement, foundValue, "("+query.text+")", 1)
		args = slices.Concat(args, query.args)
	}
	statement, args = dialect.planned(statement, args)
	n, err := exec(ctx, t.tx, statement, args...)
	return n > 0, err
}
