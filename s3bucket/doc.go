// Package s3bucket is a bourse.Bucket on Amazon S3, or on any store with the same API. It is a module of its own because it links minio-go
// and a part of the AWS SDK.
//
//	bucket, err := s3bucket.Open("s3://my-backups/mail")
//	if err != nil {
//		return err
//	}
//	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: "data", Offsite: bourse.Offsite{Bucket: bucket}})
//
// docs/topics/bucket.md explains the backup, and cmd/bourse is the CLI with this package. The tests use SeaweedFS; no cloud was tried.
//
// # Files
//
//   - bucket.go: Open, and the requests for one object
//   - list.go: listings, and stores that cut them short
//   - conditions.go: stores that refuse conditional writes
//   - location.go: the URL, the endpoint and the region
//   - sdk.go: the settings and the provider of credentials that the AWS SDK finds
//   - credentials.go: their renewal, and their removal from errors
//   - sign.go: the signature of each request
//   - errors.go: the cause and the remedy of each failure
//   - transport.go: silent connections, and servers that are no object store
//   - doc.go: this overview
package s3bucket
