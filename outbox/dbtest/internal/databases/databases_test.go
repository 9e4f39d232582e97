package databases

// Goal: a kill is a real crash, after which the server has what was committed and nothing else. Method: the servers of -databases.

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMain(m *testing.M) { Main(m) }

func TestKillAndStart(t *testing.T) {
	Each(t, func(t *testing.T, d *Database) {
		t.Log(d.Version())
		db := d.Open(t)
		for _, statement := range []string{"CREATE TABLE numbers (n INTEGER)", "INSERT INTO numbers VALUES (1)"} {
			_, err := db.Exec(statement)
			require.NoError(t, err)
		}
		tx, err := db.Begin()
		require.NoError(t, err)
		defer tx.Rollback()
		_, err = tx.Exec("INSERT INTO numbers VALUES (2)")
		require.NoError(t, err)
		if d.HasServer() {
			d.Kill(t)
			require.Error(t, tx.Commit())
			require.Error(t, d.Open(t).Ping())
			d.Start(t)
		}
		var sum int
		require.NoError(t, d.Open(t).QueryRow("SELECT sum(n) FROM numbers").Scan(&sum))
		require.Equal(t, 1, sum)
	})
}

func TestMissingServerNamesItsInstallation(t *testing.T) {
	for _, p := range []*product{postgres, mySQL, mariaDB} {
		_, err := p.find([]string{t.TempDir()})
		require.ErrorContains(t, err, p.title+" is not installed: run `")
	}
}
