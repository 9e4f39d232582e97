module github.com/boursemq/bourse/watermillbourse

go 1.26.0

require (
	github.com/ThreeDotsLabs/watermill v1.5.3
	github.com/boursemq/bourse v0.0.0-20270109165019-f010f719469a
	github.com/stretchr/testify v1.12.1
)

require (
	github.com/google/btree v1.1.3 // indirect
	github.com/google/uuid v1.6.0 // indirect
	github.com/klauspost/compress v1.20.2 // indirect
	github.com/lithammer/shortuuid/v3 v3.0.7 // indirect
	github.com/oklog/ulid v1.3.1 // indirect
	github.com/pkg/errors v0.9.1 // indirect
	github.com/robfig/cron/v3 v3.0.1 // indirect
	go.uber.org/goleak v1.3.0 // indirect
	go.yaml.in/yaml/v3 v3.0.5 // indirect
)

// In this repository the root module is the one beside this. Programs that import watermillbourse get the version that is required above,
// or a newer one.
replace github.com/boursemq/bourse => ../
