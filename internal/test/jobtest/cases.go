package jobtest

// cases lists all cases. Each runs under the name of its function. The linter reports one that is missing here as unused.
var cases = []func(*callers){
	// abort.go
	abortRunningJob,
	abortWithoutStatus,
	abortTransientJob,
	abortWaitingJob,
	abortWithoutWork,
	abortRemovesDeadLetter,
	deadLetterIsAJobForItsConsumer,

	// autoprefetch.go
	autoPrefetchKeepsOrder,
	autoPrefetchExcludesPrefetch,

	// consumers.go
	cancelledConsumerKeepsDeliveries,
	cancelActivatesNextConsumer,
	lastCancelDeletesQueue,
	closeIsNoCancel,
	exclusiveConsumer,
	prefetchChanges,
	prefetchChangesForTransient,
	getPassesActiveConsumer,
	currentStatsIncludeUnawaited,
	deleteIfOfTransientQueue,

	// crashes.go
	panicsCountCrashes,
	brokenWorkerKillsNothing,

	// deadletters.go
	fullTargetHoldsUpNoOther,
	fullTargetKeepsTheOrder,
	cycleOfEvictionsIsDropped,
	unroutableIsDroppedOnRequest,
	deadLetterByKeyIsFoundEverywhere,

	// durable.go
	stepsResetFailures,
	suspendedJobsStay,
	suspendedJobsHoldNothing,
	duplicatesKeepJournals,
	promoteEndsSleep,
	swallowedSuspension,
	earlySignals,
	refusedSignals,
	racingSignals,
	replayResumes,
	staleRun,
	durableFlowStep,
	transientDurable,

	// durablebranches.go
	handledFailureIsStored,
	awaitAnyInALoop,
	continueKeepsSignals,
	continuedStepOfAFlow,
	awaitAnyOfAFailedFlow,
	returnedDeadLetterKeepsJournal,
	cutShortAttemptIsUnknown,
	skippedRetryingStep,

	// flowactivity.go
	activityOfRetryingStep,
	activityOfDelayAndRate,
	activityOfSleepingStep,
	activityOfShardedBatch,

	// flowattention.go
	attentionForConsumerAndReplay,
	attentionForDeadCompensation,
	attentionForDeadCallback,

	// flowlosses.go
	lostStepCancelsOnlyDependents,
	lostAddedStepCancelsFanIn,
	abortedJobSparesItsBatch,

	// floworphans.go
	replaySkipsOrphans,

	// flowrecovery.go
	retryKeepsEditsAndProgress,
	retryRaces,
	retryIntoFullQueue,
	retryOfMovedLetter,
	retryOfOpenBatch,
	skippedStep,
	compensation,
	stepNamedOnFailure,
	optionalStep,
	flowTimeout,
	returningLetter,
	reasonsWithoutDeath,
	deadCallback,
	retryUnderWaitForReplay,
	retryUnderCancelRest,
	retryUnderContinue,
	deadLetterExpired,
	deadLetterPurged,
	deadLetterCancelled,
	deadLetterConsumed,
	deadLetterEvicted,
	deadLetterDeleted,
	transientDeadLetterExpired,
	transientDeadLetterPurged,
	transientDeadLetterCancelled,
	transientDeadLetterConsumed,
	transientDeadLetterEvicted,
	transientDeadLetterDeleted,

	// flowrepeats.go
	differingBatchIsRefused,
	nothingIsStoredAfterDifference,
	differingStartIsRefused,
	repeatedFlowNeedsNoRoom,
	retriedAddKeepsStep,
	reusedFlowIDIsAnotherFlow,

	// flowroom.go
	batchStreamsThroughFullQueue,
	batchInterruptedAtFullQueue,
	startWaitsOnlyOnRequest,

	// flows.go
	diamondOverTwoQueues,
	oneFlowPerID,
	onlyRunningStepAdds,
	stepAndJobWithSameID,
	stepAddsSteps,
	deadStepAwaitsReplay,
	deadStepCancelsRest,
	flowContinuesAfterDeadStep,
	cancelStopsRunningStep,
	queueOfStepIsDeleted,
	batchSubmittedTwice,
	invalidFlowStoresNothing,

	// flowwaiters.go
	signalBeforeRelease,
	signalRacesWithRelease,
	retryKeepsJournals,
	retryOfDeadDurableStep,
	lateStepCommit,
	durableOnFailure,
	committedStepIsAnEffect,
	sameValueIsNoConflict,
	deadOnFailureIsNoOrphan,
	signalToDeadLetter,
	deleteIfSeesSteps,
	deleteIfRacesWithStart,
	lifetimesSeeSteps,
	resultsOfAcks,
	deadCallbackIsNoOrphan,

	// generatedids.go
	generatedIDsAreUnrelated,

	// groupcontrol.go
	groupPauseWithPriorities,
	groupPauseWithActiveConsumer,
	groupPauseWithShards,
	groupPauseInTransientQueue,
	groupPauseLetsJobFinish,
	getPassesPausedGroup,
	groupHasOwnConcurrency,
	groupHasOwnRate,
	groupControlsEndWithQueue,
	groupControlPagesAreMerged,
	stepInPausedGroup,
	invalidGroupControls,

	// groupmaxlength.go
	jobContinuesInFullGroup,
	fullGroupRefusesNew,
	fullGroupTakesAccepted,

	// groupstats.go
	largestGroupsOfAllShards,

	// handlerroom.go
	handlerExceedsItsOwnQueue,
	handlerExceedsEachKindOfQueue,
	handlerExceedsQueueOfItsPool,
	othersWaitAtExceededQueue,
	handlerWaitsAtOtherQueueButInNoCycle,
	stepsOfHandlerExceedItsOwnQueue,

	// kinds.go
	eachKindReachesItsHandler,
	reachesItsKindHandler,
	refusedWithoutItsQueue,
	unknownKindsLetKnownPass,
	typedHandlerLeavesResult,

	// limits.go
	concurrencyOfGet,
	concurrencyOverWorkers,
	ratePerGroup,
	backoffFreesGroup,
	invalidLimits,

	// lookups.go
	lookupsInAQueue,
	lookupsInShards,

	// many.go
	batchHandlerOutcomePerJob,
	batchHandlerRunsFlowSteps,

	// publishways.go
	missingTargets,
	scheduleWaitsForItsQueue,

	// rabbitmqsettings.go
	ordersByTopicAndID,
	delayedExchangeDelaysOnlyItsQueues,
	deadLetterWaitsAtDelayedExchange,
	delayedMessageOutlivesExchange,
	dueMessageMeetsOverflow,
	strictLimitsCountBodies,
	refusedMessageIsDeadLettered,
	retryOfRefusedIsNoDuplicate,
	quorumPriorities,
	newTTLGenerationSparesBacklog,

	// progress.go
	nextAttemptResumesProgress,
	statusAndBrowseShowProgress,
	staleAttemptSavesNoProgress,
	progressSurvivesReplay,
	newArgumentsResetProgress,

	attemptsFollowAJob,
	interruptedRunsAreAttempts,
	unknownKindShowsInRecord,
	jobsAreFoundAcrossQueues,
	anAgentHasLargeSteps,
	largeValuesPassThroughFlows,

	// reconcile.go
	reconcileCreatesUpdatesRemoves,
	reconcileDryRun,
	reconcilePrunesOnlyIfAsked,
	refusedReconcileChangesNothing,
	reconcileKeepsLiveBindings,
	concurrentReconcilesAgree,

	// replaylimits.go
	replayEvictsNothing,
	replayOfManyKeepsTheirOrder,
	editEvictsNothing,
	retryEvictsNothing,
	retryFromMemoryEvictsNothing,

	// reschedule.go
	rescheduleBothWays,
	rescheduleRefusals,

	// retries.go
	retriesOfJobQueue,
	severalRetryLimitsInQueue,
	missedDeadlineCountsAsFailure,
	jobHasOwnBackoff,
	retrySettingsSurviveReplay,
	retriesOfSchedule,
	invalidRetries,

	// reusedmemory.go
	reusedMessages,
	reusedMessageOfAnEndedCall,
	reusedArguments,

	// routing.go
	everyFieldSurvives,
	propertiesSurviveReplay,
	propertiesInEveryPublish,
	oneCopyForAllKeys,
	exchangesMatchAllKeys,
	deadLetterKeepsAllKeys,
	deadLetterGoesToNamedQueue,
	internalExchangeRefusesPublish,
	exchangeEndsWithLastBinding,
	notesAreKeptNotCompared,

	// schedules.go
	pausedScheduleRunsByHand,
	scheduleWaitsForItsJob,

	// selections.go
	emptySelections,

	// shards.go
	keepsOrder,
	browsesShards,
	managesShards,
	keepsItsShards,
	reachesShards,
	knowsIDsInShards,

	// status.go
	statusFromWaitingToDone,
	statusOfDelayedJob,
	resultOfSuccessfulAttempt,
	resultWithPublishAndInbox,
	statusOfDeadAndReplayed,
	statusAddedByUpdate,

	// tenants.go
	uniqueJobsOfTenants,
	uniqueJobNeedsDedup,
	identitiesOfTenants,

	// timeouts.go
	timeoutSurvivesReplay,
	longerJobTimeoutHolds,
	scheduleKeepsKindAndTimeout,
	middlewareOrder,

	// unique.go
	submitReportsDuplicate,
	submitBatchReturnsIDs,
	duplicateInAllQueues,
	duplicateAfterBackpressure,
	uniqueByArguments,
	uniqueUntilStart,
	replayKeepsJobsUnique,
	replayIgnoresTheWindow,
	requeuedJobHasNotStarted,
	repeatOfStartedJobNeedsRoom,
	debounce,

	// wait.go
	waitForEachEnd,
	waitForJobThatCannotEnd,
	waitForTypedResult,
	finishedPagesAndFilters,
	invalidFinishedQuery,

	// waitforqueue.go
	queueComesAndGoes,

	// work.go
	rejectedJobIsDeadLettered,

	// workqueues.go
	weightsGiveShares,
	jobsStayQueuedWhileBusy,
	burstUsesNoRate,
	freeWorkTakesNextJob,
	deletedQueueEndsWork,
	workOneTakesOne,
}
