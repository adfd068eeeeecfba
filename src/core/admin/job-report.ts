/** The admin commands with which a client reports a job of many requests to the audit log. */

const jobNames = ["backup-create", "backup-restore", "bucket-drop"] as const;

export type JobName = (typeof jobNames)[number];

export interface JobReport {
  /** A random ID that links the two reports of a job, which may go to different nodes. */
  readonly job: string;
  /** `ok` or an error code. Absent when the job starts. */
  readonly outcome?: string;
  readonly detail: object;
}

/** Each job has its own command, so that a report can require the same role as the job. */
export function jobReportCommand(name: JobName): string {
  return `audit-${name}`;
}

/** Returns the job that `command` reports, or undefined for any other command. */
export function jobReportedBy(command: string): JobName | undefined {
  return jobNames.find((name) => jobReportCommand(name) === command);
}
