package bourse

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// Goal: every field of a declaration reaches the state machine, and the documented limits are those that it enforces. Method: each field
// gets a distinct value, and the declaration and its converted form must print alike.

func TestSettingsAreWhole(t *testing.T) {
	for _, c := range []struct {
		declared any
		of       func(v reflect.Value) any
	}{
		{new(Queue), func(v reflect.Value) any { return v.Interface().(Queue).settings() }},
		{new(Schedule), func(v reflect.Value) any { return v.Interface().(Schedule).settings() }},
	} {
		v := reflect.ValueOf(c.declared).Elem()
		next := 0
		number(t, v, &next)
		require.Equal(t, fmt.Sprintf("%+v", v), fmt.Sprintf("%+v", c.of(v)))
	}
	v := reflect.New(reflect.TypeFor[Exchange]()).Elem()
	next := 0
	number(t, v, &next)
	ds, err := converted([]Declaration{v.Interface().(Exchange)}, func([]model.Declaration) error { return nil })
	require.NoError(t, err)
	require.Equal(t, fmt.Sprintf("%+v", v), fmt.Sprintf("%+v", ds[0]))
}

// One setting at a time, since all flags would have the same value.
func TestEachSettingComesBack(t *testing.T) {
	for i := range reflect.TypeFor[Queue]().NumField() {
		var q Queue
		number(t, reflect.ValueOf(&q).Elem().Field(i), new(int))
		require.Equal(t, q, queueOf(q.settings()))
	}
}

// number gives each field in v a distinct value.
func number(t *testing.T, v reflect.Value, next *int) {
	*next++
	switch v.Kind() {
	case reflect.Int, reflect.Int64:
		v.SetInt(int64(*next))
	case reflect.Uint8:
		v.SetUint(uint64(*next % 200))
	case reflect.Float64:
		v.SetFloat(float64(*next))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString(fmt.Sprint(*next))
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		number(t, v.Index(0), next)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		number(t, v.Elem(), next)
	case reflect.Map:
		v.Set(reflect.ValueOf(map[string]any{"x": *next}))
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[time.Time]() {
			v.Set(reflect.ValueOf(time.Unix(int64(*next), 0)))
			return
		}
		for i := range v.NumField() {
			number(t, v.Field(i), next)
		}
	default:
		t.Fatalf("no value of kind %v", v.Kind())
	}
}

func TestLimitsAreThoseOfTheMachine(t *testing.T) {
	for name, pair := range map[string][2]any{
		"Block":               {Block, model.Block},
		"BumpWaiting":         {BumpWaiting, model.BumpWaiting},
		"CatchUpAll":          {CatchUpAll, model.CatchUpAll},
		"CatchUpOne":          {CatchUpOne, model.CatchUpOne},
		"CatchUpSkip":         {CatchUpSkip.stored(), model.CatchUpSkip},
		"ConsistentHash":      {ConsistentHash, route.ConsistentHash},
		"DeadLetterHead":      {DeadLetterHead, model.DeadLetterHead},
		"DebounceWaiting":     {DebounceWaiting, model.DebounceWaiting},
		"MaxCheckpointBytes":  {MaxCheckpointBytes, model.MaxCheckpointBytes},
		"MaxListedGroups":     {MaxListedGroups, backend.MaxListedGroups},
		"DefaultDeadline":     {DefaultDeadline, model.DefaultDeadline},
		"DefaultDedupIDs":     {DefaultDedupIDs, model.DefaultDedupIDs},
		"DefaultRetries":      {DefaultRetries, model.DefaultRetries},
		"Direct":              {Direct, route.Direct},
		"MaxArrivals":         {MaxArrivals, backend.MaxArrivals},
		"MaxDeclarations":     {MaxDeclarations, backend.MaxDeclarations},
		"MaxAtomicBytes":      {MaxAtomicBytes, backend.MaxAtomicBytes},
		"MaxAtomicMessages":   {MaxAtomicMessages, backend.MaxAtomicMessages},
		"DropHead":            {DropHead, model.DropHead},
		"Fanout":              {Fanout, route.Fanout},
		"HeadersMatch":        {HeadersMatch, route.HeadersMatch},
		"IgnoreDuplicate":     {IgnoreDuplicate, model.IgnoreDuplicate},
		"MaxAckDeadline":      {MaxAckDeadline, model.MaxAckDeadline},
		"MaxBackoffFactor":    {MaxBackoffFactor, model.MaxBackoffFactor},
		"MaxBindingBytes":     {MaxBindingBytes, route.MaxBindingBytes},
		"MaxBindings":         {MaxBindings, route.MaxBindings},
		"MaxBodyBytes":        {MaxBodyBytes, model.MaxBodyBytes},
		"MaxCatchUp":          {MaxCatchUp, model.MaxCatchUp},
		"MaxConsumerPriority": {MaxConsumerPriority, model.MaxConsumerPriority},
		"MaxDedupIDs":         {MaxDedupIDs, model.MaxDedupIDs},
		"MaxDedupWindow":      {MaxDedupWindow, model.MaxDedupWindow},
		"MaxDelay":            {MaxDelay, model.MaxDelay},
		"MaxExchangeHops":     {MaxExchangeHops, route.MaxExchangeHops},
		"MaxExchanges":        {MaxExchanges, route.MaxExchanges},
		"MaxGroupConcurrency": {MaxGroupConcurrency, model.MaxGroupConcurrency},
		"MaxHeaderBytes":      {MaxHeaderBytes, route.MaxHeaderBytes},
		"MaxHeaders":          {MaxHeaders, route.MaxHeaders},
		"MaxLowerOneIn":       {MaxLowerOneIn, model.MaxLowerOneIn},
		"MaxNameBytes":        {MaxNameBytes, route.MaxNameBytes},
		"MaxPauses":           {MaxPauses, model.MaxPauses},
		"MaxPrefetch":         {MaxPrefetch, model.MaxPrefetch},
		"MaxPriorities":       {MaxPriorities, model.MaxPriorities},
		"MaxQueues":           {MaxQueues, model.MaxQueues},
		"MaxRate":             {MaxRate, model.MaxRate},
		"MaxScheduleBody":     {MaxScheduleBody, model.MaxScheduleBody},
		"MaxScheduleName":     {MaxScheduleName, model.MaxScheduleName},
		"MaxSchedules":        {MaxSchedules, model.MaxSchedules},
		"MaxShards":           {MaxShards, model.MaxShards},
		"MaxShardedName":      {MaxShardedName, model.MaxShardedNameBytes},
		"MaxWeight":           {MaxWeight, route.MaxWeight},
		"MinEvery":            {MinEvery, model.MinEvery},
		"NoLimit":             {NoLimit, model.NoLimit},
		"NoRetry":             {NoRetry, model.NoRetry},
		"NoWait":              {NoWait, model.NoWait},
		"ParkingQueue":        {ParkingQueue, model.ParkingQueue},
		"ReasonCycle":         {ReasonCycle, model.ReasonCycle},
		"ReasonDeliveryLimit": {ReasonDeliveryLimit, model.ReasonDeliveryLimit},
		"ReasonExpired":       {ReasonExpired, model.ReasonExpired},
		"ReasonMaxLength":     {ReasonMaxLength, model.ReasonMaxLength},
		"ReasonRejected":      {ReasonRejected, model.ReasonRejected},
		"ReasonUnroutable":    {ReasonUnroutable, model.ReasonUnroutable},
		"RejectPublish":       {RejectPublish, model.RejectPublish},
		"ReplaceWaiting":      {ReplaceWaiting, model.ReplaceWaiting},
		"StateDelayed":        {StateDelayed, model.StateDelayed},
		"StateDying":          {StateDying, model.StateDying},
		"StateReady":          {StateReady, model.StateReady},
		"StateUnacked":        {StateUnacked, model.StateUnacked},
		"Topic":               {Topic, route.Topic},
	} {
		require.Equal(t, fmt.Sprintf("%d", pair[0]), fmt.Sprintf("%d", pair[1]), name)
	}
}
