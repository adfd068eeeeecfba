/** Tests classification of TLS errors as permanent or transient. */
import { expect, test } from "vitest";
import { classifyDialError } from "../../src/transport/tls-failure.ts";

function failureOf(code: string, message: string) {
  return classifyDialError(Object.assign(new Error(message), { code }), true);
}

test.each([
  [
    "ERR_SSL_DECRYPTION_FAILED_OR_BAD_RECORD_MAC",
    "00A:error:0A000119:SSL routines:tls_get_more_records:decryption failed or bad record mac:" +
      "../deps/openssl/openssl/ssl/record/methods/tls_common.c:862:",
  ],
  [
    "ERR_SSL_SSLV3_ALERT_BAD_RECORD_MAC",
    "00A:error:0A0003FC:SSL routines:ssl3_read_bytes:sslv3 alert bad record mac:" +
      "../deps/openssl/openssl/ssl/record/rec_layer_s3.c:1605:SSL alert number 20",
  ],
])("corruption in transit (%s) is transient", (code, message) => {
  const failure = failureOf(code, message);
  expect(failure.code).toBeUndefined();
  expect(failure.message).toContain("corrupted in transit");
});

test("an expired certificate or a plaintext server is permanent", () => {
  expect(failureOf("CERT_HAS_EXPIRED", "certificate has expired").code).toBe("TLS_FAILED");
  expect(failureOf("ERR_SSL_WRONG_VERSION_NUMBER", "wrong version number").code).toBe("TLS_FAILED");
});

test.each([false, true])(
  "a name with several addresses reports each failure (TLS: %s)",
  (isTls) => {
    const reasons = ["connect ECONNREFUSED 127.0.0.1:7400", "connect ETIMEDOUT ::1:7400"];
    const error = Object.assign(new AggregateError(reasons.map((reason) => new Error(reason))), {
      code: "ECONNREFUSED",
    });
    expect(classifyDialError(error, isTls)).toEqual({
      message: reasons.join("; "),
      code: undefined,
    });
  },
);
