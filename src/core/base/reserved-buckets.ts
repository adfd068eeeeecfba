/** Describes data that release 0.6.0 stored under a name that is now reserved for row buckets. */

export const reservedBucketRemedy =
  "roll back to 0.6.0, export and drop the bucket there, upgrade again, and import it (see docs/upgrading.md)";

export function describeReservedBucket(bucket: string): string {
  return `bucket ${JSON.stringify(bucket)} has data from release 0.6.0, which later releases cannot read, because names that end in @rows are now row buckets`;
}
