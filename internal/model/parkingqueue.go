package model

import (
	"github.com/boursemq/bourse/engine"
)

// This file has the settings that an update may give ParkingQueue.

// ParkingSettings returns the settings of ParkingQueue before any update.
func ParkingSettings() Settings { return Settings{Name: ParkingQueue}.WithDefaults() }

// ValidateUpdate is Validate for an update, which may also name ParkingQueue.
func (d Settings) ValidateUpdate() *engine.InvalidError {
	if d.Name != ParkingQueue {
		return d.Validate()
	}
	allowed := ParkingSettings()
	allowed.MaxMessages = d.MaxMessages
	allowed.MaxBytes = d.MaxBytes
	allowed.Overflow = d.Overflow
	allowed.TTL = d.TTL
	asked := d.WithDefaults()
	for s := range allSettings {
		if !s.in(&asked).is(s.get(&allowed)) {
			return engine.Invalid("Queue."+s.Name, "cannot be changed in %s; only MaxMessages, MaxBytes, Overflow and TTL can", d.Name)
		}
	}
	return d.ValidateFields()
}

// ValidateUpdate is ValidateDeclarations for the declaration of an update.
func ValidateUpdate(ds []Declaration) error {
	for i, d := range ds {
		q, isQueue := d.(Settings)
		if !isQueue {
			return ValidateDeclarations(ds[i:])
		}
		if err := q.ValidateUpdate(); err != nil {
			return err
		}
	}
	return nil
}
