package cron

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMisread(t *testing.T) {
	for text, want := range map[string]string{
		"0 0 9 ? * 2-6":     "Quartz and AWS read it as MON-FRI, and a crontab as TUE-SAT",
		"0 9 ? * 1,7":       "as SUN,SAT, and a crontab as MON,SUN",
		"0 0 9 ? * 6-2":     "as FRI-MON",
		"0 0 9 ? * MON,4/2": "as MON,WED/2",
		"0 9, 17 * * *":     "without spaces",
		"0 9 * * 1, 3":      "without spaces",
		"*/90 * * * *":      "belongs in Every",
		"0 0 */36 * * ?":    "belongs in Every",
	} {
		require.ErrorContains(t, Misread(text), want, text)
	}
	for _, text := range []string{
		"", "@daily", "0 9 * * 2-6", "0 0 9 * * 2-6", "0 0 9 ? * MON-FRI", "0 0 9 ? * MON-FRI/2", "0 0 9 ? * */2", "0 0 9 ? * 0,6",
		"0 0 9 1 * ?", "*/60 */24 * * *", "0 0 9 ? * 6#3", "0 0 9 ? * 6L", "0 0 9 ? * 8", "0 9 * * MON, WED",
	} {
		require.Nil(t, Misread(text), text)
	}
}

func TestAdviceForTrailingText(t *testing.T) {
	for want, all := range map[string][]string{
		"TimeZone": {
			"America/New_York", "america/argentina/buenos_aires", "Etc/GMT+5", "UTC", "utc+2", "CEST", "+02:00", "(Europe/Berlin)",
			"CRON_TZ=Asia/Tokyo",
		},
		"without spaces": {"- FRI", ", WED"},
		"from 0 to 23":   {"pm"},
		"DeliverAt":      {"2030"},
		"leave out":      {"/usr/bin/backup", "./run", "root backup"},
	} {
		for _, rest := range all {
			for _, times := range []string{"0 6 * * * ", "0 6 * * MON ", "0 0 6 ? * MON ", "@daily "} {
				_, err := parseCron(times + rest)
				require.ErrorContains(t, err, want, times+rest)
			}
		}
	}
	_, err := parseCron("0 6 * * MON, WED")
	require.ErrorContains(t, err, "without spaces")
}
